#!/bin/sh
# usage: shelly.sh ADDRESS
#
# For `mqraft --fence`: switches the machine on a Shelly plug (second generation or later) off, and on again.
# Ends with 0 only if the plug has confirmed that it was off for OFF_SECONDS (default 2), so that the machine's power
# supply has run empty. A password is taken from the file that NETRC names (default: ~/.netrc); the user is `admin`.
set -eu
plug=${1:?the address of the plug}

ask() {
  curl --silent --show-error --fail --max-time 5 --noproxy '*' --anyauth --netrc-optional \
    ${NETRC:+--netrc-file "$NETRC"} "http://$plug/rpc/$1"
}

is_off() {
  ask 'Switch.GetStatus?id=0' | grep -Eq '"output": *false' || { echo "$plug does not say that it is off" >&2; false; }
}

ask 'Switch.Set?id=0&on=false' >/dev/null
is_off
sleep "${OFF_SECONDS:-2}"
is_off
ask 'Switch.Set?id=0&on=true' >/dev/null || true
