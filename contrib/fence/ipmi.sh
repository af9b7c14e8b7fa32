#!/bin/sh
# usage: ipmi.sh ADDRESS USER PASSWORD-FILE
#
# For `mqraft --fence`: switches a server off through its BMC, and on again. Ends with 0 only if the BMC has confirmed
# that the server is off. A BMC that has lost its power together with the server confirms nothing.
set -eu
bmc=${1:?the address of the BMC} user=${2:?a user of the BMC} password=${3:?a file with the password}

power() {
  ipmitool -I lanplus -N 1 -R 2 -H "$bmc" -U "$user" -f "$password" chassis power "$1"
}

# Some BMCs refuse to switch off a server that is off.
power off >/dev/null || true
for _ in 1 2 3 4 5 6 7 8 9 10; do
  status=$(power status)
  if [ "$status" = 'Chassis Power is off' ]; then
    power on >/dev/null || true
    exit 0
  fi
  sleep "${POLL_SECONDS:-1}"
done
echo "$bmc says: $status" >&2
exit 1
