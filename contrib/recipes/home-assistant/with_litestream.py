"""usage: with_litestream.py run DATABASE PROGRAM [ARGUMENT…]
       with_litestream.py check DATABASE

`run` starts a service's program on the newest version of its SQLite database, and replicates that as litestream.yml
in the working directory says. `check`, for `requires`, fails on a machine that could not get the newest version.
"""

# Litestream alone cannot tell whether a file or the replica is out of date, and uploads whichever file it finds. So
# each run counts up a row of its own in the database, its stamp, and records the stamp in the cluster one interval
# later. Only a database that contains the recorded stamp may be used. No clock or file time takes part.

import fcntl
import json
import os
import re
import shutil
import signal
import sqlite3
import subprocess
import sys
import time
import uuid
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import TypedDict

# Litestream has one interval to upload a stamp, so a takeover loses two at most.
INTERVAL_S = 10
# Earlier versions can damage the replica, or the database itself when the program writes during a checkpoint.
SAFE_LITESTREAM = (0, 5, 17)
# The exit code with which Home Assistant asks to be started again.
RESTART = 100
SERVICE = os.environ.get("MQRAFT_NAME", "")
KEY = f"litestream/{SERVICE}"
# Outside the program's directory, whose backups would otherwise hold the database several times.
WORK = Path(f"/var/lib/mqraft-services/{SERVICE}.litestream")
META = WORK / "meta"
CONFIG = ["-config", "litestream.yml"]
REPLICATE = ["litestream", "replicate", *CONFIG]

# The count that each run has reached.
Stamps = dict[str, int]


class Record(TypedDict):
    """The value of KEY."""

    machine: str
    stamp: Stamps
    # The first of Litestream's transactions that can hold the stamp; None if Litestream has not reached the replica.
    txid: int | None


class Refused(Exception):
    """The program must not start here."""


def log(message: str) -> None:
    print(f"with_litestream: {message}", file=sys.stderr, flush=True)


def check_litestream() -> None:
    """A build without a version number is trusted."""
    said = subprocess.run(["litestream", "version"], capture_output=True, text=True, check=False).stdout
    if (found := re.search(r"(\d+)\.(\d+)\.(\d+)", said)) and tuple(map(int, found.groups())) < SAFE_LITESTREAM:
        safe = ".".join(map(str, SAFE_LITESTREAM))
        raise Refused(f"Litestream {found[0]} can damage the database; install {safe} or later")


def make_work_directory() -> None:
    try:
        WORK.mkdir(exist_ok=True)
    except OSError as error:
        raise Refused(f"{error.strerror}; make the work folder: install -d -o mqraft -m 700 {WORK}") from error


def read_record() -> Record | None:
    answer = subprocess.run(["mqraft", "get", KEY], capture_output=True, text=True, check=False)
    if answer.returncode not in (0, 1):
        raise Refused(f"cannot read the key {KEY}: {answer.stderr.strip()}")
    return json.loads(answer.stdout) if answer.returncode == 0 else None


def write_record(record: Record | None) -> None:
    if record:
        value = json.dumps(record if local_txid() else {**record, "txid": None})
        # mqraft logs a failure. If the cluster stays out of reach, it ends the service.
        subprocess.run(["mqraft", "put", "--timeout", "5s", KEY, value], stdout=subprocess.DEVNULL, check=False)


def connect(database: Path, mode: str) -> closing[sqlite3.Connection]:
    return closing(sqlite3.connect(f"{database.as_uri()}?mode={mode}", uri=True, isolation_level=None))


def read_stamps(database: Path) -> Stamps:
    """A database that is missing, unreadable or new to this script has none."""
    try:
        with connect(database, "ro") as db:
            return dict(db.execute("SELECT run, count FROM _mqraft_stamps"))
    except sqlite3.DatabaseError:
        return {}


def write_stamp(database: Path, run_id: str) -> Record | None:
    if not database.exists():
        return None
    txid = local_txid() + 1
    try:
        with connect(database, "rw") as db:
            # A recorded stamp has to outlast a power cut.
            db.execute("PRAGMA synchronous = FULL")
            db.execute("CREATE TABLE IF NOT EXISTS _mqraft_stamps (run TEXT PRIMARY KEY, count INTEGER)")
            db.execute("INSERT OR IGNORE INTO _mqraft_stamps VALUES (?, 0)", [run_id])
            db.execute("UPDATE _mqraft_stamps SET count = count + 1 WHERE run = ?", [run_id])
            stamp = dict(db.execute("SELECT run, count FROM _mqraft_stamps WHERE run = ?", [run_id]))
    except sqlite3.DatabaseError as error:
        log(f"cannot write a stamp to {database}: {error}")
        return None
    return {"machine": os.environ["MQRAFT_NODE"], "stamp": stamp, "txid": txid}


def contains(stamps: Stamps, others: Stamps, slack: int = 0) -> bool:
    return all(stamps.get(run_id, 0) + slack >= count for run_id, count in others.items())


def local_txid() -> int:
    # Not `litestream sync -wait`: in 0.5.10, a read lock that is taken during that request ends with it.
    return max((int(file.stem.split("-")[1], 16) for file in META.glob("ltx/0/*.ltx")), default=0)


def read_replica(command: str, *arguments: str | Path, timeout_s: int | None = None) -> str:
    words = ["litestream", command, *CONFIG, *arguments]
    try:
        return subprocess.run(words, capture_output=True, text=True, check=True, timeout=timeout_s).stdout
    except subprocess.TimeoutExpired:
        cause = f"no answer in {timeout_s} s"
    except subprocess.CalledProcessError as error:
        cause = error.stderr.strip()
    raise Refused(f"cannot read the replica; check litestream.yml and the server: {cause}")


def behind(record: Record) -> Refused:
    return Refused(f"the replica is behind {record['machine']}; `mqraft delete {KEY}` accepts that")


def check_replica(database: Path, record: Record | None) -> None:
    """A quick test by the names of the replica's files. Only a restore shows its stamps."""
    _header, *rows = read_replica("ltx", "-level", "all", database, timeout_s=10).splitlines()
    ranges = sorted((int(first, 16), int(last, 16)) for _level, first, last, *_ in map(str.split, rows))
    reached = 0
    for first, last in ranges:
        if first <= reached + 1:
            reached = max(reached, last)
    if record and (record["txid"] is None or reached < record["txid"]):
        raise behind(record)


def is_current(database: Path, record: Record | None) -> bool:
    return record is not None and contains(read_stamps(database), record["stamp"])


def remove_directory(directory: Path) -> None:
    with suppress(FileNotFoundError):
        shutil.rmtree(directory)


def sync_directories(*directories: Path) -> None:
    for directory in directories:
        descriptor = os.open(directory, os.O_RDONLY)
        os.fsync(descriptor)
        os.close(descriptor)


def move_database(database: Path, directory: Path) -> None:
    """Links all files before it removes any, so that a crash cannot part the database from its journal."""
    files = [file for end in ("", "-wal", "-shm", "-journal") if (file := Path(f"{database}{end}")).exists()]
    if not files:
        return
    directory.mkdir()
    for file in files:
        os.link(file, directory / file.name)
    sync_directories(directory, directory.parent)
    for file in files:
        file.unlink()
    log(f"this machine's earlier database is now in {directory}")


def replace_database(database: Path, restored: Path) -> None:
    own = read_stamps(database)
    if own and contains(read_stamps(restored), own, slack=1):
        # The database is ahead only by the seconds that a crash loses.
        remove_directory(WORK / "replaced")
        move_database(database, WORK / "replaced")
    else:
        move_database(database, WORK / time.strftime("set-aside-%Y%m%d-%H%M%S"))
    database.parent.mkdir(parents=True, exist_ok=True)
    restored.rename(database)
    sync_directories(database.parent)


def check_integrity(restored: Path) -> None:
    with connect(restored, "ro") as db:
        (verdict,) = db.execute("PRAGMA quick_check(1)").fetchone()
    if verdict != "ok":
        raise Refused(f"the replica is damaged; start the service on the machine that ran it last: {verdict}")


def restore(database: Path, record: Record | None) -> None:
    """Without a record, this machine's database stays unless the replica has a stamp that it lacks."""
    check_replica(database, record)
    restored, begun = WORK / "restore" / database.name, time.monotonic()
    remove_directory(restored.parent)
    read_replica("restore", "-if-replica-exists", "-o", restored, database)
    if record and not is_current(restored, record):
        raise behind(record)
    if restored.exists() and not (database.exists() and contains(read_stamps(database), read_stamps(restored))):
        check_integrity(restored)
        replace_database(database, restored)
        log(f"restored {database.stat().st_size / 1e6:.0f} MB in {time.monotonic() - begun:.1f} s")
    remove_directory(restored.parent)


def reset_litestream(database: Path) -> None:
    """Makes it begin with all pages. Single changes would corrupt a replica that another machine has written to."""
    remove_directory(META)
    if database.exists():
        with connect(database, "rw") as db:
            if db.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()[0]:
                raise Refused(f"another process uses {database}; end it")


def can_resume(database: Path) -> bool:
    """Whether the write-ahead log still has the salt that Litestream last saw, and so all changes since."""
    try:
        with open(f"{database}-wal", "rb") as wal, open(max(META.glob("ltx/0/*.ltx")), "rb") as ltx:
            salt = wal.read(24)[16:]
            return len(salt) == 8 and salt in ltx.read(100)
    except (FileNotFoundError, ValueError):
        return False


def inode(file: Path) -> int | None:
    with suppress(FileNotFoundError):
        return file.stat().st_ino
    return None


class Run:
    """The program and Litestream, from their start to the last upload."""

    def __init__(self, database: Path, command: list[str]) -> None:
        self.database, self.command, self.id = database, command, uuid.uuid4().hex
        self.readers, self.is_stopping = ExitStack(), False
        reset_litestream(database)
        self.litestream = subprocess.Popen(REPLICATE)
        self.program = subprocess.Popen(command)
        # mqraft sends these to all three processes.
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, lambda *_: self.begin_stop())

    def begin_stop(self) -> None:
        """A reader preserves the write-ahead log from the end of one Litestream to the start of the next."""
        self.is_stopping = True
        with suppress(sqlite3.DatabaseError):
            db = self.readers.enter_context(connect(self.database, "ro"))
            db.executescript("BEGIN; SELECT count(*) FROM sqlite_master")

    def restart_if_asked(self) -> None:
        if self.program.poll() == RESTART and not self.is_stopping:
            log("the program has asked to be started again")
            self.program = subprocess.Popen(self.command)
            # The signal may have come before there was a process.
            if self.is_stopping:
                self.program.terminate()

    def stops_within_interval(self) -> bool:
        end = time.monotonic() + INTERVAL_S
        while time.monotonic() < end:
            self.restart_if_asked()
            if self.is_stopping or self.program.poll() not in (None, RESTART):
                return True
            time.sleep(0.2)
        return False

    def stamp_until_stop(self) -> None:
        opened = None
        while not self.is_stopping:
            opened = opened or inode(self.database)
            record = write_stamp(self.database, self.id)
            if self.stops_within_interval():
                return
            write_record(record)
            # Litestream keeps the old file open when a program replaces it, as Home Assistant does with a damaged one.
            is_replicated = self.litestream.poll() is None and opened in (None, inode(self.database))
            if not is_replicated and not self.is_stopping:
                log("Litestream no longer replicates the database; ending the program, so that both start again")
                self.litestream.kill()
                self.litestream.wait()
                remove_directory(META)
                self.program.terminate()
                return

    def await_program(self) -> int:
        """Replicates while the program stops, since a slow one is killed together with this script."""
        while self.program.poll() is None:
            if self.litestream.poll() is not None and can_resume(self.database):
                self.litestream = subprocess.Popen(REPLICATE)
            time.sleep(0.2)
        return self.program.returncode

    def finish(self) -> int:
        code = self.await_program()
        self.begin_stop()
        self.litestream.terminate()
        # Recorded before the upload: if that fails, the next machine must not start without the last changes.
        record = write_stamp(self.database, self.id)
        write_record(record)
        self.litestream.wait()
        if not can_resume(self.database):
            log("uploading the whole database")
            self.readers.close()
            reset_litestream(self.database)
        subprocess.run([*REPLICATE, "-once"], check=False)
        # Litestream may only now have reached the replica.
        write_record(record)
        self.readers.close()
        return code if code >= 0 else 128 - code


def run(database: Path, command: list[str]) -> int:
    record = read_record()
    if is_current(database, record):
        log("this machine has the newest database")
    else:
        restore(database, record)
    running = Run(database, command)
    running.stamp_until_stop()
    return running.finish()


def check(database: Path) -> None:
    with open(WORK / "lock", "w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            # The program runs here, and goes on without the replica.
            return
        record = read_record()
        if is_current(database, record):
            return
    check_replica(database, record)


def main() -> int | str:
    match sys.argv[1:]:
        case [action, path, *command] if action == ("run" if command else "check"):
            database = Path(path).absolute()
        case _:
            return __doc__
    if not SERVICE:
        raise Refused("MQRAFT_NAME is not set; run this script in a service of mqraft")
    check_litestream()
    make_work_directory()
    os.environ.update(DATABASE=str(database), DATABASE_META=str(META))
    if not command:
        check(database)
        return 0
    with open(WORK / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        return run(database, command)


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (Refused, OSError, sqlite3.DatabaseError) as error:
        sys.exit(f"with_litestream: {error}")
