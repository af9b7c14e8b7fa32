#!/bin/sh
# usage: tasmota.sh ADDRESS
#
# For `mqraft --fence`: switches the machine on a plug with Tasmota off, and on again.
# Ends with 0 only if the plug has confirmed that it was off for OFF_SECONDS (default 2), so that the machine's power
# supply has run empty. A password is taken from the file that NETRC names (default: ~/.netrc); the user is `admin`.
set -eu
plug=${1:?the address of the plug}

ask() {
  curl --silent --show-error --fail --max-time 5 --noproxy '*' --netrc-optional \
    ${NETRC:+--netrc-file "$NETRC"} "http://$plug/cm?cmnd=$1"
}

is_off() {
  ask Power1 | grep -Eq '"POWER1?": *"OFF"' || { echo "$plug does not say that it is off" >&2; false; }
}

ask Power1%20Off >/dev/null
is_off
sleep "${OFF_SECONDS:-2}"
is_off
ask Power1%20On >/dev/null || true
