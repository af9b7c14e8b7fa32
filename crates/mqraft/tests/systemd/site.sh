# shellcheck shell=bash disable=SC2154  # test.sh sets `here`, `repository` and `program`.
# A part of test.sh: the machines gw-1 and gw-2 on a bridge, and beside them the broker, the only voter and the judge.

boot_target=basic.target
left_out=(srv etc/{docker,containerd,postgresql} usr/bin/mqraft)
report_failure() {
  for id in gw-1 gw-2; do journalctl --directory "$site/$id/var/log/journal" --no-pager -o short-precise -n 400; done
  tail "$site"/{*.log,running,overlaps}
  mqraft service list
}
# shellcheck source=scripts/containers.sh
. "$repository/scripts/containers.sh"

hub=$broker
mqraft() { "$site/mqraft" "$@" --broker mqtt://$hub --cluster-key-file "$site/cluster.key"; }

# configure MACHINE NAME:KEYS…
configure() {
  {
    printf '%s\n' "broker = 'mqtt://$hub'" "cluster-key-file = '/srv/cluster.key'" \
      "id = '$1'" "voters = ['hub']" "data-dir = '/var/lib/mqraft'" "failover = '15s'"
    for section in "${@:2}"; do printf '[service.%s]\n%s\n' "${section%%:*}" "${section#*:}"; done
  } >"$site/$1/etc/mqraft/mqraft.toml"
}

cp "$program" "$site/mqraft"
"$program" keygen "$site/cluster.key" &>"$site/keygen.log"
"$site/mqraft" node --broker mqtt://$hub --cluster-key-file "$site/cluster.key" \
  --id hub --voters hub --failover 15s --data-dir "$site/hub" &>"$site/hub.log" &
for id in gw-1 gw-2; do
  create $id
  mkdir "$site/$id/srv"
  cp "$program" "$site/$id/usr/bin/mqraft"
  cp "$repository"/contrib/systemd/{mqraft.service,as-root.conf} "$here/furnish.sh" "$site/cluster.key" "$site/$id/srv"
  boot $id
  on $id 'sh /srv/furnish.sh' &>"$site/furnish.log"
done
python3 "$here/judge.py" "${group##*/}" "$site/running" >"$site/overlaps" &
# shellcheck disable=SC2034  # test.sh reads it.
judge=$!
