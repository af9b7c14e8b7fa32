//! What can happen to a plant, and how it is undone.

use std::fs;

use rustix::process::Signal;

use super::plant::{BRIDGE, MACHINES, Plant, SERVICES, Seat};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Kill,
    Terminate,
    Pause,
    PowerCut,
    SilentLink,
    BrokenLink,
    BrokerRestart,
    BrokerAway,
    Crash,
    CrashLoop,
    Hang,
    HangLoop,
    Unfit,
    Move,
    Stop,
    Drain,
}

use Kind::*;

pub(crate) const KINDS: [(Kind, &str); 16] = [
    (Kill, "kill -9 of mqraft"),
    (Terminate, "SIGTERM of mqraft"),
    (Pause, "SIGSTOP of mqraft"),
    (PowerCut, "power cut"),
    (SilentLink, "link cut silently"),
    (BrokenLink, "link cut, connections broken"),
    (BrokerRestart, "broker restarted"),
    (BrokerAway, "broker away"),
    (Crash, "program crashes once"),
    (CrashLoop, "program crashes at each start"),
    (Hang, "program hangs once"),
    (HangLoop, "program hangs at each start"),
    (Unfit, "--requires fails"),
    (Move, "move"),
    (Stop, "stop, start"),
    (Drain, "drain, undrain"),
];

#[derive(Clone, Copy, Debug)]
pub(crate) struct Fault {
    pub(crate) kind: Kind,
    pub(crate) seat: Seat,
}

impl Kind {
    /// Whether it needs a majority.
    pub(crate) fn is_command(self) -> bool {
        matches!(self, Move | Stop | Drain)
    }

    /// Whether it has to be undone.
    pub(crate) fn lasts(self) -> bool {
        !matches!(self, BrokerRestart | Crash | Hang | Move)
    }

    /// The only service that it can happen to.
    pub(crate) fn service(self) -> Option<usize> {
        (self == Unfit).then_some(BRIDGE)
    }
}

impl Fault {
    /// Whether this `mqraft run` is out of touch with the others.
    pub(crate) fn silences(self, seat: Seat) -> bool {
        match self.kind {
            Kill | Terminate | Pause => self.seat == seat,
            PowerCut | SilentLink | BrokenLink => self.seat.machine == seat.machine,
            BrokerAway => true,
            _ => false,
        }
    }

    /// Whether the service must not run there.
    pub(crate) fn bars(self, seat: Seat) -> bool {
        match self.kind {
            Unfit => self.seat == seat,
            Stop => self.seat.service == seat.service,
            Drain => self.seat.machine == seat.machine,
            _ => false,
        }
    }

    /// Whether the service cannot work there, or must not.
    pub(crate) fn rules_out(self, seat: Seat) -> bool {
        let breaks = matches!(self.kind, CrashLoop | HangLoop) && self.seat == seat;
        breaks || self.silences(seat) || self.bars(seat)
    }

    /// Whether both need the same process, cable, file or order, so that undoing one would undo the other.
    pub(crate) fn collides(self, other: Fault) -> bool {
        let (ours, theirs) = (self.seat, other.seat);
        match (self.kind, other.kind) {
            (Kill | Terminate | Pause, Kill | Terminate | Pause) => ours == theirs,
            (Kill | Terminate | Pause | PowerCut, Kill | Terminate | Pause | PowerCut)
            | (SilentLink | BrokenLink, SilentLink | BrokenLink)
            | (Drain, Drain) => ours.machine == theirs.machine,
            (BrokerRestart | BrokerAway, BrokerRestart | BrokerAway) => true,
            (Stop, Stop) => ours.service == theirs.service,
            (one, other) => one == other && ours == theirs,
        }
    }

    /// Returns false for a move that is refused, as one to a machine that is unfit.
    pub(crate) fn strike(self, plant: &mut Plant) -> bool {
        let Fault { kind, seat } = self;
        let (machine, service) = (MACHINES[seat.machine], SERVICES[seat.service]);
        match kind {
            Kill => plant.run(seat).kill(),
            Terminate => plant.run(seat).signal(Signal::TERM),
            Pause => plant.run(seat).signal(Signal::STOP),
            PowerCut => plant.cut_power(seat.machine),
            SilentLink => plant.cables[seat.machine].cut(),
            BrokenLink => plant.cables[seat.machine].disconnect(),
            BrokerRestart => {
                plant.bench.broker().kill();
                plant.bench.broker().restart();
            }
            BrokerAway => plant.bench.broker().kill(),
            Crash | CrashLoop | Hang | HangLoop | Unfit => {
                drop(plant.bench.write(&self.file(), ""))
            }
            Move => {
                let moved = plant.command(async |kv| kv.move_service(service, Some(machine)).await);
                return moved.is_some();
            }
            Stop => plant
                .command(async |kv| kv.stop_service(service).await)
                .expect("a service"),
            Drain => plant
                .command(async |kv| kv.drain(machine).await)
                .expect("a machine"),
        }
        true
    }

    pub(crate) fn undo(self, plant: &mut Plant) {
        let Fault { kind, seat } = self;
        let (machine, service) = (MACHINES[seat.machine], SERVICES[seat.service]);
        match kind {
            Kill | Terminate => plant.launch(seat),
            Pause => plant.run(seat).signal(Signal::CONT),
            PowerCut => Seat::on(seat.machine)
                .into_iter()
                .for_each(|seat| plant.launch(seat)),
            SilentLink | BrokenLink => plant.cables[seat.machine].mend(),
            BrokerAway => plant.bench.broker().restart(),
            CrashLoop | HangLoop | Unfit => {
                fs::remove_file(plant.bench.path(&self.file())).expect("it is there");
            }
            Stop => plant
                .command(async |kv| kv.start_service(service).await)
                .expect("a service"),
            Drain => plant
                .command(async |kv| kv.undrain(machine).await)
                .expect("a machine"),
            BrokerRestart | Crash | Hang | Move => {}
        }
    }

    /// The file that the worker or `--requires` looks for. The first worker to see one without a machine removes it.
    fn file(self) -> String {
        let service = SERVICES[self.seat.service];
        match self.kind {
            Crash => format!("crash-{service}"),
            Hang => format!("hang-{service}"),
            CrashLoop => self.seat.file("crash"),
            HangLoop => self.seat.file("hang"),
            _ => self.seat.file("unfit"),
        }
    }
}
