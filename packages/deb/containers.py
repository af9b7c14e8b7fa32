"""Small machines that each boot systemd in a container, on a bridge with Mosquitto.

The caller is the first process of its own network, mount and pid namespaces, so everything ends with it.
"""

import os
import shutil
import subprocess
import tempfile
import time
from pathlib import Path

ROOT = Path("/run/site")
MASKED = [
    "systemd-firstboot.service",
    "systemd-sysctl.service",
    "systemd-binfmt.service",
    "systemd-logind.service",
    "systemd-journal-catalog-update.service",
    "systemd-sysusers.service",
    "ldconfig.service",
    "timers.target",
    "getty.target",
]
BROKER = "user root\nlistener 1883\nallow_anonymous true\n"
PERSISTENCE = "persistence true\npersistence_location /var/lib/\nautosave_interval 1\n"


def shell(line):
    subprocess.run(["bash", "-ec", line], check=True)


def within(seconds, condition):
    deadline = time.monotonic() + seconds
    while not (result := condition()) and time.monotonic() < deadline:
        time.sleep(1)
    return result


def create(program, group, count, broker_on):
    """Boots the machines gw-1 and so on. Returns them and the broker's URL. The number 99 is a machine of its own."""
    shell(f"""mount -t tmpfs tmpfs /run; mkdir -p {ROOT}/own/bin; mkdir -m 777 {ROOT}/shared; ip link set lo up
        ip link add lan up address 02:00:00:00:00:99 type bridge; ip address add 192.0.2.99/24 dev lan""")
    shutil.copy(program, ROOT / "own/bin/mqraft")
    (ROOT / "broker.conf").write_text(BROKER)
    if broker_on == 99:
        subprocess.Popen(["mosquitto", "-c", ROOT / "broker.conf"], stderr=subprocess.DEVNULL)
    return [Machine(n, group, n == broker_on) for n in range(1, count + 1)], f"mqtt://192.0.2.{broker_on}"


class Machine:
    def __init__(self, number, group, has_broker):
        self.name, self.group = f"gw-{number}", group
        self.disk = ROOT / self.name
        # A node warns of a data directory in memory.
        data = tempfile.mkdtemp()
        shell(f"""mkdir -p {self.disk}/{{usr,root,srv,var/lib,var/log/journal}}; cd {self.disk}
            mkdir -p etc/systemd/system/{{mqraft.service.d,multi-user.target.wants}} {self.disk}.{{upper,work}}
            chmod 755 {data}; mount --bind {data} var/lib
            mount -t overlay overlay -o lowerdir={ROOT}/own:/usr,upperdir=$PWD.upper,workdir=$PWD.work usr
            ln -s usr/{{bin,sbin,lib,lib64}} .; systemd-id128 new >etc/machine-id
            printf 'root:x:0:0::/root:/bin/sh\\npi:x:1000:1000::/srv:/bin/sh\\n' >etc/passwd
            printf 'root:x:0:\\npi:x:1000:\\n' >etc/group; cp -r /etc/needrestart etc
            echo messagebus:x:101:101::/:/bin/false >>etc/passwd; echo messagebus:x:101: >>etc/group
            ip netns add {self.name}; ip link add {self.name} up master lan type veth peer eth0 netns {self.name}
            ip -n {self.name} address add 192.0.2.{number}/24 dev eth0
            ip -n {self.name} link set eth0 up; ip -n {self.name} link set lo up""")
        units = self.disk / "etc/systemd/system"
        for unit in MASKED:
            (units / unit).symlink_to("/dev/null")
        # With these settings on, the unit would mount /proc again and see the boot id of the host.
        boot_id = "[Service]\nProtectKernelTunables=no\nProtectControlGroups=no\n"
        (units / "mqraft.service.d/boot-id.conf").write_text(boot_id)
        if has_broker:
            (self.disk / "etc/broker.conf").write_text(BROKER + PERSISTENCE)
            (units / "mosquitto.service").write_text(
                "[Service]\nType=notify\nExecStart=mosquitto -c /etc/broker.conf\n"
            )
            (units / "multi-user.target.wants/mosquitto.service").symlink_to("../mosquitto.service")
        self.boot()

    def boot(self):
        own = tempfile.mkdtemp(dir=self.group)
        line = f"""chmod 755 {own}; echo $$ >{own}/cgroup.procs; ip link set {self.name} up
            SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 exec nsenter --net=/run/netns/{self.name} unshare --mount \\
            sh -c 'mount --bind "$0" /sys/fs/cgroup; exec "$@"' {Path(self.group).parent} \\
            systemd-nspawn --quiet --boot --directory {self.disk} --machine {self.name} --register=no --keep-unit \\
            --link-journal=no --resolv-conf=off --console=pipe --bind {ROOT}/shared:/shared --capability=CAP_NET_ADMIN \\
            --system-call-filter='@keyring bpf' systemd.unit=multi-user.target </dev/null &>>{ROOT}/boot.log"""
        self.container = subprocess.Popen(["bash", "-ec", line])
        self.init = int(within(60, lambda: subprocess.getoutput(f"pgrep -P {self.container.pid} -x systemd")))
        assert within(60, lambda: self.holds("systemctl is-active multi-user.target")), "systemd does not boot"

    def power_off(self, *others):
        """Shuts this machine down, at the same time as the others."""
        for machine in self, *others:
            machine.run("systemctl poweroff")
        for machine in self, *others:
            machine.container.wait(60)

    def copy_disk(self, original):
        """Takes mqraft's files and units from another machine, and a new machine id. Both machines must be off."""
        print(f"{self.name} becomes a clone of {original.name}")
        files = "etc/{passwd,group,mqraft*} var/lib/mqraft* etc/systemd/system/{,*.wants/}mqraft*"
        shell(f"""shopt -s nullglob; cd {self.disk}; rm -rf {files}; systemd-id128 new >etc/machine-id
            cd {original.disk}; cp -a --parents {files} {self.disk}""")

    def cut_power(self):
        print(f"{self.name} loses power")
        shell(f"ip link set {self.name} down")
        os.kill(self.init, 9)
        self.container.wait(60)

    def ask(self, line, stdin=""):
        enter = ["nsenter", "--all", "--target", str(self.init), "env", "-i", "HOME=/root", "PATH=/usr/sbin:/usr/bin"]
        words = [*enter, "sh", "-c", f"exec 2>&1; {line}"]
        return subprocess.run(words, input=stdin, capture_output=True, text=True, timeout=240, check=False)

    def holds(self, line):
        return self.ask(line).returncode == 0

    def run(self, line, stdin=""):
        """Runs and logs a line. Returns its output if it has failed."""
        done = self.ask(line, stdin)
        print(f"{time.strftime('%T')} {self.name}# {line}\n{done.stdout}exit {done.returncode}")
        return (done.stdout or "no output") if done.returncode else None
