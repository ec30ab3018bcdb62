# keepalived runs this every second: track.sh DIRECTORY IP ADDRESS INTERFACE LIFETIME_S
#
# It renews the lifetime of the address. If keepalived or member.py freezes or is killed, the kernel removes the
# address, and so stops answering the ARP requests that are meant for the next holder.
set -eu
cd "$1"
IFS=. read -r now _ </proc/uptime
echo "$now" >tracked.new
mv tracked.new tracked
read -r checked_until <checked_until
[ "$now" -le "$checked_until" ]
read -r state <state
[ "$state" != MASTER ] || "$2" address change "$3/32" dev "$4" valid_lft "$5" preferred_lft "$5"
