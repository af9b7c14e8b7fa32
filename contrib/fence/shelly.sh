#!/bin/sh
# usage: shelly.sh ADDRESS [OUTLET]
#
# For `mqraft --fence`: switches the machine on a Shelly plug (second generation or later) off, and on again.
# Ends with 0 only if the plug has confirmed that it was off for OFF_SECONDS (default 2), so that the machine's power
# supply has run empty. The plug's own timer restores the power if this script does not get to it.
# OUTLET is the id of the switch, 0 by default. A password is taken from the file that NETRC names (default: ~/.netrc);
# the user is `admin`.
set -eu
plug=${1:?the address of the plug} outlet=${2:-0} off=${OFF_SECONDS:-2}
case $outlet in *[!0-9]*) echo "the outlet is a number from 0, not $outlet" >&2 && exit 2 ;; esac
timer=$((${off%.*} + 8))

# A connection is given up before TCP repeats its first packet, so no request waits for a network that is away.
ask() {
  curl --silent --show-error --fail --connect-timeout 0.9 --max-time 5 --noproxy '*' --anyauth --netrc-optional \
    ${NETRC:+--netrc-file "$NETRC"} "http://$plug/rpc/$1"
}

is_off() {
  ask "Switch.GetStatus?id=$outlet" | grep -Eq '"output": *false' || { echo "$plug does not say that it is off" >&2; false; }
}

# If the network has only just come back, the other machine is heard during the delay, and mqraft ends this script.
ask "Switch.GetStatus?id=$outlet" >/dev/null
sleep "${MQRAFT_FENCE_DELAY:-0}"

ask "Switch.Set?id=$outlet&on=false&toggle_after=$timer" >/dev/null
is_off
sleep "$off"
is_off
ask "Switch.Set?id=$outlet&on=true" >/dev/null || true
