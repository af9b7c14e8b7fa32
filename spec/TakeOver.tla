------------------------------ MODULE TakeOver ------------------------------
(***************************************************************************)
(* A pair with --take-over-after (crates/replica/src/pair/silence.rs).     *)
(*                                                                         *)
(* Each node asks its peer a question again and again, and sends a probe   *)
(* after it, which the broker echoes. A node takes over when the broker    *)
(* has echoed for After ticks without a sign of the peer. A node that      *)
(* votes alone renews claims only within its permit, which the peer's      *)
(* answer gives and an echo prolongs.                                      *)
(*                                                                         *)
(* There are four ways: to the broker, from it, and over the direct path   *)
(* there and back. Each may stop by itself for any time, which is also how *)
(* a machine is off or frozen. The broker keeps its order, and loses only  *)
(* what an ended session had not taken. Clocks do not drift here: the code *)
(* keeps a quarter of the time for that, and for lost questions.           *)
(*                                                                         *)
(* The tiebreaker (Pair.tla) lets one node go on alone at any moment, even *)
(* beside a take-over. The handshake of two histories (Meeting.tla) is     *)
(* reduced to a node that yields, and answers once its claims have ended.  *)
(*                                                                         *)
(* A renewal needs no session, so a lone node works without the broker for *)
(* as long as its permit lasts. With adds what may happen to such a node:  *)
(*                                                                         *)
(*   "store"  Its permit is on its disk, and outlasts a restart (lone.rs). *)
(*   "move"   Each node may be pointed at a second broker at any time      *)
(*            (meeting_place.rs). Both nodes note a meeting, or neither.   *)
(*   "vouch"  An operator declares the peer off, and keeps it off until it *)
(*            can reach this node (operator.rs).                           *)
(*   "waive"  Node 1 may waive its take-over whenever it stops, and node 2 *)
(*            then needs no permit (waiver.rs).                            *)
(***************************************************************************)
EXTENDS Integers, Sequences

CONSTANTS
    After,    \* the time of --take-over-after, in ticks
    With,     \* the further events that can happen
    Without   \* the guards that are taken away

Node == {1, 2}
Peer(n) == 3 - n
Guard(name) == name \notin Without
None == -1
Permit == IF Guard("permit_ends_first") THEN After ELSE After + 1

VARIABLES
    node,     \* the state of each node, and its messages under way
    decided   \* the tiebreaker has given its one permission

vars == <<node, decided>>

Booted == [
    alone |-> FALSE,    \* it is the only voter in its own log
    stored |-> 0,       \* ticks that are left of the permit on its disk
    vouched |-> FALSE,  \* an operator has declared its peer off
    off |-> FALSE,      \* the operator keeps it off
    waiver |-> "none",  \* node 1: "announced", and after a restart "stored"; node 2: "held", then "dropping"
    broker |-> 1,       \* the broker that it uses
    met |-> 1,          \* the broker through which it last met its peer; all that follows is lost at a restart
    permit |-> 0,       \* ticks that are left of its permit
    claim |-> FALSE,    \* it has renewed a claim, which lasts until the next tick
    silence |-> None,   \* ticks since the first echo after the last sign
    age |-> None,       \* ticks since it asked its last question
    up |-> FALSE,       \* that question is on its way to the broker
    down |-> <<>>,      \* "sign" and "echo" on their way from the broker
    answer |-> FALSE]   \* an answer that gives a permit is on its way to this node

Init == node = [n \in Node |-> Booted] /\ decided = FALSE

Max(a, b) == IF a > b THEN a ELSE b
Older(ticks) == IF ticks = None \/ ticks > After THEN ticks ELSE ticks + 1
Has(queue, message) == \E i \in 1..Len(queue) : queue[i] = message
Without1(queue, message) == SelectSeq(queue, LAMBDA other : other # message)
Set(n, state) == node' = [node EXCEPT ![n] = state] /\ UNCHANGED decided
IsListening(n) == ~node[n].off /\ node[n].broker = node[Peer(n)].broker

Tick ==
    /\ node' = [n \in Node |-> [node[n] EXCEPT
            !.stored = IF Guard("same_boot") THEN Max(@ - 1, 0) ELSE @,
            !.permit = Max(@ - 1, 0), !.claim = FALSE, !.silence = Older(@), !.age = Older(@)]]
    /\ UNCHANGED decided

\* The node no longer waits for what its last question brings.
Ask(n) == Set(n, [node[n] EXCEPT !.age = 0, !.up = TRUE, !.down = Without1(@, "echo"), !.answer = FALSE])

\* The question goes to the peer, and then the probe back.
Broker(n) ==
    /\ node[n].up
    /\ \E isDelivered \in {TRUE, Guard("broker_delivers")} :
         node' = [node EXCEPT
            ![n].up = FALSE, ![n].down = Append(@, "echo"),
            ![Peer(n)].down = IF isDelivered /\ IsListening(Peer(n)) /\ ~Has(@, "sign") THEN Append(@, "sign") ELSE @]
    /\ UNCHANGED decided

TakeSign(n) ==
    /\ node[n].down # <<>> /\ Head(node[n].down) = "sign"
    /\ Set(n, [node[n] EXCEPT !.down = Tail(@), !.silence = IF Guard("sign_counts") THEN None ELSE @])

\* The peer takes the question from either path. A peer that votes alone is harmless only once it has yielded.
Answer(n) ==
    LET peer == node[Peer(n)]
        mayResume == Guard("yielder_clears_disk") /\ (peer.stored > 0 \/ peer.vouched)
        yields == peer.alone /\ node[n].alone /\ ~peer.claim /\ ~mayResume
    IN  /\ node[n].age # None /\ ~peer.off
        /\ ~peer.alone \/ yields \/ ~Guard("peer_not_alone")
        /\ node' = [node EXCEPT
                ![n].answer = TRUE,
                ![Peer(n)].silence = IF Guard("direct_sign_counts") THEN None ELSE @,
                ![Peer(n)].answer = IF yields THEN FALSE ELSE @,
                ![Peer(n)].permit = IF yields /\ Guard("yielder_drops_permit") THEN 0 ELSE @]
        /\ UNCHANGED decided

FromQuestion(state) == Max(state.permit, IF Guard("counts_from_question") THEN Permit - state.age ELSE Permit)

TakeAnswer(n) == node[n].answer /\ Set(n, [node[n] EXCEPT !.answer = FALSE, !.permit = FromQuestion(node[n])])

TakeEcho(n) ==
    LET state == node[n]
        waited == IF Guard("probe_after_silence") THEN state.silence - state.age ELSE state.silence
        isElsewhere(guard) == state.broker # state.met /\ Guard(guard)
        isBound == state.waiver \in {"announced", "stored"} /\ ~state.alone /\ Guard("waiver_binds")
        takesOver == state.silence # None /\ waited >= After /\ (~state.alone \/ state.permit = 0) /\ ~isBound
        isProlonged == (state.permit > 0 \/ ~Guard("echo_revives_nothing")) /\ ~isElsewhere("prolonged_where_met")
    IN  /\ state.down # <<>> /\ (Head(state.down) = "echo" \/ ~Guard("broker_keeps_order"))
        /\ Has(state.down, "echo")
        /\ Set(n, [state EXCEPT
                !.down = Without1(@, "echo"),
                !.alone = @ \/ takesOver,
                !.waiver = IF takesOver /\ n = 2 /\ Guard("take_over_drops_waiver") THEN "none" ELSE @,
                !.permit = IF takesOver \/ isProlonged THEN FromQuestion(state) ELSE @,
                !.silence = IF takesOver \/ isElsewhere("silence_where_met") THEN None ELSE Max(@, 0)])

Renew(n) ==
    /\ node[n].alone /\ (Guard("needs_permit") => node[n].permit > 0 \/ node[n].vouched \/ node[n].waiver = "held")
    /\ Set(n, [node[n] EXCEPT !.claim = TRUE])

\* A new session lacks what the broker had for the old one.
Reconnect(n) ==
    Set(n, [node[n] EXCEPT !.down = <<>>, !.silence = IF Guard("session_unbroken") THEN None ELSE @])

\* A program may outlive its node until its claim ends. Without the guard "same_boot", the clock may have stood still.
Restarted(state) == [state EXCEPT
    !.waiver = CASE @ = "announced" -> IF Guard("waiver_stored") THEN "stored" ELSE "none"
                 [] @ = "dropping" -> "held"
                 [] OTHER -> @,
    !.permit = state.stored, !.silence = None, !.age = None, !.up = FALSE, !.down = <<>>, !.answer = FALSE]
Restart(n) == Set(n, Restarted(node[n]))

\* The disk follows the permit with any delay.
Store(n) == "store" \in With /\ node[n].alone /\ Set(n, [node[n] EXCEPT !.stored = node[n].permit])

Move(n) ==
    /\ "move" \in With
    /\ Set(n, [node[n] EXCEPT !.broker = 3 - @, !.up = FALSE, !.down = <<>>, !.silence = None])

Meet ==
    /\ node[1].broker = node[2].broker /\ node[1].met # node[1].broker
    /\ node' = [n \in Node |-> [node[n] EXCEPT !.met = node[n].broker]]
    /\ UNCHANGED decided

\* The operator switches the peer off, and this node on if it was kept off.
Vouch(n) ==
    /\ "vouch" \in With /\ ~node[Peer(n)].claim
    /\ node' = [node EXCEPT
            ![n].alone = TRUE, ![n].vouched = TRUE, ![n].answer = FALSE, ![n].off = FALSE,
            ![Peer(n)] = [Restarted(@) EXCEPT !.off = TRUE]]
    /\ UNCHANGED decided

\* The two hear each other. The node that was at work keeps a permit, and the other may have had an order of its own.
Return(n) ==
    LET isHeard == Guard("returns_in_reach")
        ends == isHeard /\ Guard("return_ends_order")
    IN  /\ node[n].off
        /\ node' = [node EXCEPT
                ![n].off = FALSE, ![n].vouched = FALSE,
                ![n].permit = IF node[n].vouched /\ ~Guard("idle_order_leaves_no_permit") THEN Permit ELSE @,
                ![Peer(n)].vouched = @ /\ ~ends,
                ![Peer(n)].permit = IF ends THEN Permit ELSE @]
        /\ UNCHANGED decided

\* Node 1 is about to stop. It may also stop without a waiver, as it does when its peer is stopping too.
Waive == "waive" \in With /\ ~node[1].alone /\ Set(1, [node[1] EXCEPT !.waiver = "announced"])

IsOneHistory == ~(node[1].alone /\ node[2].alone)

HearWaiver == node[1].waiver = "announced" /\ IsOneHistory /\ Set(2, [node[2] EXCEPT !.waiver = "held"])

\* Node 2 hears a new process of node 1. It keeps a permit if it was at work.
DropWaiver ==
    /\ node[2].waiver = "held" /\ node[1].waiver # "announced"
    /\ Set(2, [node[2] EXCEPT !.waiver = "dropping", !.permit = IF node[2].alone THEN Permit ELSE @])

StoreDrop == node[2].waiver = "dropping" /\ Set(2, [node[2] EXCEPT !.waiver = "none"])

\* The two agree on a new epoch, which ends the waiver.
NewEpoch ==
    /\ node[1].waiver = "stored" /\ IsOneHistory
    /\ node[2].waiver = "none" \/ (node[2].waiver = "dropping" /\ ~Guard("drop_stored_first"))
    /\ Set(1, [node[1] EXCEPT !.waiver = "none", !.silence = None])

\* A node that has waived is stopping or has no epoch, so it becomes the only voter only if its peer hands the vote over.
Tiebreak(n) ==
    /\ ~decided /\ ~node[n].alone
    /\ (n = 1 /\ node[1].waiver # "none" /\ Guard("waiver_ends_tiebreak")) => ~node[2].alone
    /\ node' = [node EXCEPT ![n].alone = TRUE] /\ decided' = TRUE

\* The node that lost empties its directory, or it had never gone on; then it gets its vote back.
Rejoin(n) ==
    /\ node[Peer(n)].alone /\ ~node[n].claim
    /\ ~node[Peer(n)].vouched /\ ~node[Peer(n)].off
    /\ node' = [node EXCEPT
            ![n] = [Booted EXCEPT !.broker = node[n].broker, !.met = node[n].met, !.waiver = node[n].waiver],
            ![Peer(n)].alone = FALSE, ![Peer(n)].claim = FALSE, ![Peer(n)].stored = 0]
    /\ decided' = FALSE

Next ==
    \/ Tick \/ Meet
    \/ Waive \/ HearWaiver \/ DropWaiver \/ StoreDrop \/ NewEpoch
    \/ \E n \in Node : Return(n) \/ Vouch(n)
    \/ \E n \in {m \in Node : ~node[m].off} :
         \/ Ask(n) \/ Broker(n) \/ TakeSign(n) \/ TakeEcho(n) \/ Answer(n) \/ TakeAnswer(n)
         \/ Renew(n) \/ Reconnect(n) \/ Restart(n) \/ Tiebreak(n) \/ Rejoin(n)
         \/ Store(n) \/ Move(n)

Spec == Init /\ [][Next]_vars

NeverTwice == \E n \in Node : ~node[n].claim
=============================================================================
