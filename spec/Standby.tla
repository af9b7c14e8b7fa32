------------------------------ MODULE Standby ------------------------------
(***************************************************************************)
(* When a node of a pair raises its flag (crates/replica/src/pair).        *)
(* Pair.tla shows that any moment is safe. This module is about the right  *)
(* moment, and so it has a clock.                                          *)
(*                                                                         *)
(* Node a leads and runs the services. It sends each heartbeat through the *)
(* broker and over the direct path, and b confirms it both ways. Each of   *)
(* the six paths fails by itself and in one direction, and holds what was  *)
(* sent until it heals. Either process may freeze. What works takes no     *)
(* time, and delivers in any order with the other paths.                   *)
(*                                                                         *)
(*     a-up     b-down                                                     *)
(*   a ----> broker ----> b        a ----> b   "ab"                        *)
(*   a <---- broker <---- b        a <---- b   "ba"                        *)
(*    a-down     b-up                                                      *)
(***************************************************************************)
EXTENDS Naturals, Sequences

CONSTANTS
    Heartbeat,  \* ticks between two heartbeats
    Patience,   \* so long after the last confirmed one, b is missing
    Notice,     \* so long before that, a tests its own link
    MaxTime,
    MaxFaults,
    Without     \* the guards that are taken away

ASSUME Heartbeat + Notice < Patience

Guard(name) == name \notin Without
Direct == {"ab", "ba"}
OfA == {"a-up", "a-down"}
OfB == {"b-up", "b-down"}
Path == Direct \cup OfA \cup OfB

VARIABLES
    now,
    failed,    \* the paths that hold their messages, and the processes that are frozen
    ever,      \* all that have failed so far
    faults,
    queue,     \* the messages on each path
    beatAt,    \* when the next heartbeat is due
    contact,   \* when the newest heartbeat was sent that b has confirmed
    step,      \* "idle", "looking", "waiting", "checking" or "raised"
    lookedAt,  \* when the look began
    until      \* the end of the wait

world == <<now, failed, ever, faults>>
look == <<step, lookedAt, until>>
vars == <<world, queue, beatAt, contact, look>>

Init ==
    /\ now = 0 /\ faults = 0
    /\ failed \in {{}, Direct} /\ ever = failed  \* a pair may have no direct path
    /\ queue = [p \in Path |-> <<>>]
    /\ beatAt = Heartbeat /\ contact = 0
    /\ step = "idle" /\ lookedAt = 0 /\ until = 0

Message(kind, at) == [kind |-> kind, at |-> at]

\* What a direct path holds is left out: it can only confirm more.
Put(queues, paths, message) ==
    [p \in Path |-> IF p \in paths \ (failed \cap Direct) THEN Append(queues[p], message) ELSE queues[p]]

LookIsDue == now + Notice >= contact + Patience

\* The time that a's own link has taken since the look does not count against b.
IsSilent == IF Guard("time_of_look") THEN lookedAt + Notice >= contact + Patience ELSE LookIsDue

\* An answer that is not waited for would be taken for that of the next look.
MayEnd == step \in IF Guard("answer_awaited") THEN {"waiting"} ELSE {"looking", "waiting", "checking"}

Beat ==
    /\ now >= beatAt /\ beatAt' = now + Heartbeat
    /\ queue' = Put(queue, IF Guard("every_path") THEN {"a-up", "ab"} ELSE {"a-up"}, Message("beat", now))
    /\ UNCHANGED <<world, contact, look>>

Read == queue' = Put(queue, {"a-up"}, Message("read", 0))

Decide ==
    /\ now < beatAt
    /\ \/ /\ MayEnd /\ ~IsSilent
          /\ step' = "idle" /\ lookedAt' = 0 /\ until' = 0 /\ UNCHANGED queue
       \/ /\ step = "idle" /\ IF Guard("looks_early") THEN LookIsDue ELSE now >= contact + Patience
          /\ step' = "looking" /\ lookedAt' = now /\ Read /\ UNCHANGED until
       \/ /\ step = "waiting" /\ IsSilent /\ now >= until
          /\ IF Guard("second_read") THEN step' = "checking" /\ Read ELSE step' = "raised" /\ UNCHANGED queue
          /\ UNCHANGED <<lookedAt, until>>
    /\ UNCHANGED <<world, beatAt, contact>>

Answered ==
    /\ step' = CASE step = "looking" -> "waiting" [] step = "checking" /\ IsSilent -> "raised"
                 [] step = "checking" /\ ~IsSilent -> "idle" [] OTHER -> step
    /\ until' = IF step = "looking" THEN now + (IF Guard("peer_has_notice") THEN Notice ELSE 0) ELSE until
    /\ UNCHANGED <<contact, lookedAt>>

Receiver(p) == CASE p \in {"a-down", "ba"} -> "a" [] p \in {"b-down", "ab"} -> "b" [] OTHER -> "broker"

Deliver(p) ==
    LET message == Head(queue[p])
        rest == [queue EXCEPT ![p] = Tail(@)]
    IN  /\ queue[p] # <<>> /\ p \notin failed /\ Receiver(p) \notin failed
        /\ CASE Receiver(p) = "broker" ->
                    /\ queue' = Put(rest, {IF message.kind = "beat" THEN "b-down" ELSE "a-down"}, message)
                    /\ UNCHANGED <<contact, look>>
             [] Receiver(p) = "b" ->
                    /\ queue' = Put(rest, {"b-up", "ba"}, Message("confirmed", message.at))
                    /\ UNCHANGED <<contact, look>>
             [] OTHER ->
                    /\ queue' = rest
                    /\ IF message.kind = "read" THEN Answered
                       ELSE contact' = (IF message.at > contact THEN message.at ELSE contact) /\ UNCHANGED look
        /\ UNCHANGED <<world, beatAt>>

Work == ("a" \notin failed /\ (Beat \/ Decide)) \/ \E p \in Path : Deliver(p)

Tick == now < MaxTime /\ ~ENABLED Work /\ now' = now + 1 /\ UNCHANGED <<failed, ever, faults, queue, beatAt, contact, look>>

Fail ==
    /\ faults < MaxFaults /\ faults' = faults + 1
    /\ \E part \in (Path \cup {"a", "b"}) \ failed : failed' = failed \cup {part} /\ ever' = ever \cup {part}
    /\ UNCHANGED <<now, queue, beatAt, contact, look>>

Heal ==
    /\ \E part \in failed \ Direct : failed' = failed \ {part}
    /\ UNCHANGED <<now, ever, faults, queue, beatAt, contact, look>>

Next == step # "raised" /\ (Work \/ Tick \/ Fail \/ Heal)

Spec == Init /\ [][Next]_vars

\* Whatever happens to a itself, b loses its vote only by a fault of its own.
HealthyPeerKeepsItsVote == step = "raised" => ever \cap (OfB \cup {"b"}) # {}

\* Whatever happens to b, a sound a has a confirmation or has decided in time.
StandbyHoldsNothingUp == ever \cap (OfA \cup {"a"}) = {} => step = "raised" \/ now <= contact + Patience

\* With a direct path, no fault of the broker or of the paths to it delays a confirmation.
BrokerHoldsNothingUp == ever \subseteq OfA \cup OfB => step # "raised" /\ now <= contact + Heartbeat
=============================================================================
