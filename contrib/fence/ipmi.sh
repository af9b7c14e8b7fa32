#!/bin/sh
# usage: ipmi.sh ADDRESS USER PASSWORD-FILE
#
# For `mqraft --fence`: switches a server off through its BMC, and on again. Ends with 0 only if the BMC has confirmed
# that the server is off. A BMC that has lost its power together with the server confirms nothing.
# CIPHER names the cipher suite; by default 3 is tried, and then 17.
set -eu
bmc=${1:?the address of the BMC} user=${2:?a user of the BMC} password=${3:?a file with the password}

# Without a cipher suite ipmitool first asks for a list of them, which takes seconds where a BMC does not answer that.
power() {
  ipmitool -I lanplus -C "$cipher" -N 1 -R 2 -H "$bmc" -U "$user" -f "$password" chassis power "$1"
}

# Asks up to $1 times, and ends the script once the server is off.
end_when_off() {
  for _ in $(seq "$1"); do
    status=$(power status)
    if [ "$status" = 'Chassis Power is off' ]; then
      power on >/dev/null || true
      exit 0
    fi
    sleep "${POLL_SECONDS:-0.2}"
  done
}

status=
for cipher in ${CIPHER:-3 17}; do
  status=$(power status) && break
done
[ -n "$status" ] || exit 1
# If the network has only just come back, the other machine is heard during the delay, and mqraft ends this script.
sleep "${MQRAFT_FENCE_DELAY:-0}"

# After a cycle the BMC restores the power by itself. It refuses one for a server that is off.
power cycle >/dev/null || true
end_when_off 15
# Some BMCs know no cycle, or never report the server as off during one.
power off >/dev/null || true
end_when_off 50
echo "$bmc says: $status" >&2
exit 1
