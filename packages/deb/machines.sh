# shellcheck shell=bash disable=SC2154  # The including script sets `here`.
# A part of setup.sh, day-two.sh, deploy.sh and recipes.sh: the machines gw-1 and gw-2, which are copies of this one, on a bridge with a broker.

boot_target=multi-user.target
left_out=(etc/hostname home/pi usr/sbin/policy-rc.d)
report_failure() {
  for id in "${!init[@]}"; do journalctl --directory "$site/$id/var/log/journal" --no-pager -o short-precise -n 120; done
  tail -n 40 "$site"/*.log
}
# shellcheck source=scripts/containers.sh
. "$here/../../scripts/containers.sh"

on_both() { for id in gw-1 gw-2; do on $id "$1"; done; }
fails() { if "$@"; then return 1; fi; }
says() { [[ $("${@:2}" 2>&1) == *"$1"* ]]; }
is_ok() { on gw-2 'mqraft status --check | grep "^survives: the loss of gw-1 or gw-2"'; }
runs_on() { on gw-2 "mqraft service list | grep -E '^$1 +(running|healthy) +$2 '"; }

# The block of a page that has these words.
block() { awk -v words="$2" '/^```/ { if (index(text, words)) { printf "%s", text; exit } text = ""; next } { text = text $0 "\n" }' "$here/../../docs/$1"; }

# Makes both machines a pair with this package, by `mqraft init`. Its failover time suits a machine that is busy with tests.
install_cluster() {
  local command="mqraft init --broker mqtt://$broker --tiebreaker broker --failover 15s --service hello --set 'command=exec sleep 1001'"
  for id in gw-1 gw-2; do cp "$1" "$site/$id/root/mqraft.deb"; done
  on_both 'dpkg -i mqraft.deb' &>"$site/dpkg.log"
  on gw-1 "$command; systemctl enable --now mqraft" &>"$site/init.log"
  cp "$site/gw-1/etc/mqraft/cluster.key" "$site/gw-2/root"
  on gw-2 "$command --cluster-key-file cluster.key --join; systemctl enable --now mqraft" &>>"$site/init.log"
  await is_ok
}

for id in gw-1 gw-2; do
  create $id
  boot $id
done
