#!/bin/sh
# usage: tasmota.sh ADDRESS [OUTLET]
#
# For `mqraft --fence`: switches the machine on a plug with Tasmota off, and on again.
# Ends with 0 only if the plug has confirmed that it was off for OFF_SECONDS (default 2), so that the machine's power
# supply has run empty. The plug's own backlog restores the power if this script does not get to it.
# OUTLET is the number of the relay, 1 by default. A password is taken from the file that NETRC names (default:
# ~/.netrc); the user is `admin`.
set -eu
plug=${1:?the address of the plug} outlet=${2:-1} off=${OFF_SECONDS:-2}
# To Tasmota, Power0 means all relays.
case $outlet in 0* | *[!0-9]*) echo "the outlet is a number from 1, not $outlet" >&2 && exit 2 ;; esac
tenths=$(((${off%.*} + 8) * 10))

# A connection is given up before TCP repeats its first packet, so no request waits for a network that is away.
ask() {
  curl --silent --show-error --fail --connect-timeout 0.9 --max-time 5 --noproxy '*' --netrc-optional \
    ${NETRC:+--netrc-file "$NETRC"} "http://$plug/cm?cmnd=$1"
}

is_off() {
  ask "Power$outlet" | grep -Eq "\"POWER($outlet)?\": *\"OFF\""
}

# If the network has only just come back, the other machine is heard during the delay, and mqraft ends this script.
ask "Power$outlet" >/dev/null
sleep "${MQRAFT_FENCE_DELAY:-0}"

ask "Backlog%20Power$outlet%20Off%3BDelay%20$tenths%3BPower$outlet%20On" >/dev/null
# The plug answers before it carries a backlog out.
for _ in 1 2 3 4 5 6 7 8 9 10; do
  if is_off; then
    sleep "$off"
    is_off || break
    ask "Power$outlet%20On" >/dev/null || true
    exit 0
  fi
  sleep "${POLL_SECONDS:-0.2}"
done
echo "$plug does not say that it is off" >&2
exit 1
