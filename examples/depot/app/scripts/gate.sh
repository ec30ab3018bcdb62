echo "$1 takes $(python -c 'import labels; print(labels.label(1))')"
exec sleep 86400
