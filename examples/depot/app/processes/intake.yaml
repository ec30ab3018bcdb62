tasks:
  intake:
    command: [sh, -c, 'echo "taken: $(cat "$HEADWORKS_FILE")"']
    trigger: {file: {path: ../inbox/*.txt, stable: 200ms}}    # paths begin at the file that has them
    test: [[python3, -m, doctest, lib/labels.py]]
