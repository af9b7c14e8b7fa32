#!/bin/sh
# Runs once on each machine of test.sh: sets up Docker, PostgreSQL and the test's own units. Debian's units stay as they are.
set -eu
cd /etc/systemd/system
id mqraft || useradd --system mqraft
chown mqraft /srv/cluster.key
mkdir -p /etc/mqraft /etc/docker /etc/containerd /srv/saved mqraft.service.d sockets.target.wants
cp /srv/mqraft.service .
cp /srv/as-root.conf mqraft.service.d
# Shorter than the services take, so mqraft has to ask for more. One that is killed stays away.
printf '[Service]\nTimeoutStopSec=4\nRestart=no\n' >mqraft.service.d/test.conf
ln -s /lib/systemd/system/docker.socket sockets.target.wants

pg_createcluster --locale C "$(find /usr/lib/postgresql -name initdb | cut -d / -f 5 | head -n 1)" test -- --no-sync

cat >/etc/containerd/config.toml <<'END'
version = 2
root = "/srv/containerd"
disabled_plugins = ["io.containerd.grpc.v1.cri"]
debug.level = "error"
END
cat >/etc/docker/daemon.json <<'END'
{"data-root": "/srv/docker", "storage-driver": "vfs", "bridge": "none", "iptables": false, "ip-forward": false,
 "log-level": "error", "exec-opts": ["native.cgroupdriver=cgroupfs"]}
END

# work NAME [SECONDS]: a program that takes so long to save. Seven is more than the grace of a plain program.
cat >/srv/work <<'END'
trap 'busybox sleep "${2:-0}"; echo >"/srv/saved/$1"; exit 0' TERM
busybox sleep 9999 &
wait
END
cat >/srv/compose.yaml <<'END'
services:
  collector: {image: app, network_mode: none, volumes: ["/srv:/srv"], command: busybox sh /srv/work compose 2}
  # It ignores SIGTERM, and the collector is stopped only after it.
  front: {image: app, network_mode: none, command: busybox sleep 9999, depends_on: [collector], stop_grace_period: 6s}
END
app='--network none -v /srv:/srv app busybox sh /srv/work'
echo "docker exec bystander busybox true; docker run -d --restart always $app script 7" >/srv/script

unit() {
  file=$1.service
  shift
  printf '%s\n' '[Service]' "$@" >"$file"
}
oneshot() { unit "$@" '[Service]' Type=oneshot RemainAfterExit=yes; }
oneshot compose WorkingDirectory=/srv 'ExecStart=docker-compose up -d' 'ExecStop=docker-compose down' \
  '[Unit]' Requires=docker.service After=docker.service
unit attached "ExecStart=docker run --rm --name attached $app attached 7" 'ExecStop=docker stop attached'
oneshot script 'ExecStart=sh /srv/script'
oneshot umbrella ExecStart=true '[Unit]' Wants=part.service
unit part 'ExecStart=sh /srv/work part 7' KillMode=mixed '[Unit]' PartOf=umbrella.service Before=umbrella.service
oneshot opaque 'ExecStart=systemd-run sh /srv/work opaque' ExecStop=false TimeoutStopSec=20
oneshot dies 'ExecStart=docker run -d --rm --network none app busybox false'
oneshot job 'ExecStart=docker run --rm --network none app busybox sleep 2'
unit unnamed "ExecStart=docker run --rm --network none app busybox sleep 998"
unit untidy@ 'ExecStart=sh /srv/work %i' ExecStop=false

systemctl daemon-reload
systemctl start docker
tar -C / -c bin/busybox | docker import - app
# shellcheck disable=SC2086
docker create --name container $app container 7
