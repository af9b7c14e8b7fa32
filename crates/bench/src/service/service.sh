#!/bin/bash
# usage: service.sh work|check|notify MACHINE [STATE]
#
# The service of the benchmarks, its check, and keepalived's notify script. Files lie beside this one. Only builtins of
# bash are used, so that many run side by side.
dir=${0%/*}
own=$dir/$2

case $1 in
work)
  [ ! -e "$own.broken" ] || exit 1
  exec {never}<> <(:)
  while true; do
    now=${EPOCHREALTIME/./}
    echo "$2 $$ $now" >>"$dir/work"
    printf '%10d %d\n' $$ "$now" 1<>"$own.alive"
    read -r -t 0.05 -u "$never"
  done
  ;;
check)
  # keepalived checks its standby too, where nothing runs.
  [ ! -e "$own.standby" ] || exit 0
  read -r pid last <"$own.alive" && kill -0 "$pid" && ((${EPOCHREALTIME/./} - last < 500000))
  ;;
notify)
  if [ "$3" = MASTER ]; then
    "$0" work "$2" &
    echo $! >"$own.pid"
    rm -f "$own.standby"
  else
    : >"$own.standby"
    [ ! -s "$own.pid" ] || kill -KILL "$(<"$own.pid")"
    : >"$own.pid"
  fi
  ;;
esac
