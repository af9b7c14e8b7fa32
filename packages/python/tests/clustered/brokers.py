"""Three RabbitMQ nodes behind haproxy, each in a network namespace.

The caller is the first process of its own network, mount and pid namespaces, so everything ends with it.
"""

import contextlib
import os
import signal
import subprocess

NUMBERS = (1, 2, 3)
RABBITMQ = """loopback_users = none
mqtt.durable_queue_type = quorum
cluster_formation.peer_discovery_backend = classic_config
""" + "".join(f"cluster_formation.classic_config.nodes.{n} = rabbit@b{n}\n" for n in NUMBERS)
# One scheduler that never spins, for small machines. The nodes notice a partition after 8 s in place of 60 s.
ERLANG = "+S 1:1 +sbwt none +sbwtdcpu none +sbwtdio none +stbt u -kernel net_ticktime 8"
HAPROXY = """global
  maxconn 200
defaults
  mode tcp
  timeout connect 1s
  timeout client 1h
  timeout server 1h
  option redispatch 1
  default-server check inter 1s fall 2 rise 1 on-marked-down shutdown-sessions on-marked-up shutdown-backup-sessions
"""


def shell(script):
    subprocess.run(["bash", "-ec", script], check=True)


def address(number):
    return f"192.0.2.{number}"


def create(folder):
    """Starts the nodes and haproxy, and returns the nodes."""
    (folder / "hosts").write_text("127.0.0.1 localhost\n" + "".join(f"{address(n)} b{n}\n" for n in NUMBERS))
    shell(f"""mount -t tmpfs tmpfs /run; mount --bind '{folder}/hosts' /etc/hosts; hostname localhost; ip link set lo up
        ip link add lan up address 02:00:00:00:00:99 type bridge; ip address add {address(99)}/24 dev lan""")
    brokers = [Broker(number, folder) for number in NUMBERS]
    (folder / "haproxy.cfg").write_text(HAPROXY + "".join(broker.listener() for broker in brokers))
    with (folder / "haproxy.log").open("w") as log:
        subprocess.Popen(["haproxy", "-db", "-f", folder / "haproxy.cfg"], stdout=log, stderr=log)
    return brokers


class Broker:
    def __init__(self, number, folder):
        self.number, self.name, self.port = number, f"b{number}", 1900 + number
        self.home = folder / self.name
        self.home.mkdir()
        (self.home / ".erlang.cookie").write_text("clustered")
        (self.home / ".erlang.cookie").chmod(0o400)
        (self.home / "plugins").write_text("[rabbitmq_mqtt].")
        (self.home / "rabbitmq.conf").write_text(RABBITMQ)
        shell(f"""ip netns add {self.name}; ip link add {self.name} up master lan type veth peer eth0 netns {self.name}
            ip -n {self.name} address add {address(number)}/24 dev eth0
            ip -n {self.name} link set eth0 up; ip -n {self.name} link set lo up""")
        self.inside = ["ip", "netns", "exec", self.name]
        self.start()

    def listener(self):
        """A port of haproxy that leads to this node while it is up, so that the seed decides where clients are."""
        servers = (f"  server b{n} {address(n)}:1883 {'' if n == self.number else 'backup'}\n" for n in NUMBERS)
        return f"listen {self.name}\n  bind 127.0.0.1:{self.port}\n" + "".join(servers)

    def start(self):
        environment = {
            "PATH": os.environ["PATH"],
            "LANG": "C.UTF-8",
            "HOME": self.home,
            "RABBITMQ_NODENAME": f"rabbit@{self.name}",
            "RABBITMQ_CONFIG_FILE": self.home / "rabbitmq.conf",
            "RABBITMQ_ENABLED_PLUGINS_FILE": self.home / "plugins",
            "RABBITMQ_MNESIA_BASE": self.home / "data",
            "RABBITMQ_LOG_BASE": self.home,
            "RABBITMQ_LOGS": "-",
            "RABBITMQ_PID_FILE": self.home / "pid",
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": ERLANG,
        }
        with (self.home / "log").open("a") as log:
            self.log_start = log.tell()
            command = [*self.inside, "rabbitmq-server"]
            self.process = subprocess.Popen(command, env=environment, cwd=self.home, stdout=log, stderr=log)

    def has_started(self):
        assert not self.has_ended(), f"{self.name} has ended by itself"
        return b"Server startup complete" in (self.home / "log").read_bytes()[self.log_start :]

    def terminate(self):
        # The node removes this file before it ends.
        self.pid = int((self.home / "pid").read_text())
        os.kill(self.pid, signal.SIGTERM)

    def kill(self):
        with contextlib.suppress(ProcessLookupError):
            os.kill(self.pid, signal.SIGKILL)

    def has_ended(self):
        return self.process.poll() is not None

    def queue_position(self):
        """The last entry that this node's copy of the consumer's queue has applied."""
        query = """[Queue] = [Q || Q <- rabbit_amqqueue:list_by_type(quorum),
                string:find(element(4, amqqueue:get_name(Q)), "consumer-readings") =/= nomatch],
            maps:get(last_applied, ra:key_metrics({element(1, amqqueue:get_pid(Queue)), node()})).\n"""
        command = ["erl_call", "-c", "clustered", "-sname", f"rabbit@{self.name}", "-timeout", "30", "-e"]
        return int(subprocess.check_output(command, input=query, text=True).removeprefix("{ok, ").rstrip("}\n"))

    def cut_off(self):
        """Drops all packets between this node and the other two. Its clients still reach it."""
        others = ", ".join(address(n) for n in NUMBERS if n != self.number)
        rules = f"""table ip cut {{
            chain incoming {{ type filter hook input priority 0; ip saddr {{ {others} }} drop; }}
            chain outgoing {{ type filter hook output priority 0; ip daddr {{ {others} }} drop; }}
        }}"""
        subprocess.run([*self.inside, "nft", "-f", "-"], input=rules, text=True, check=True)

    def reconnect(self):
        subprocess.run([*self.inside, "nft", "delete table ip cut"], check=True)
