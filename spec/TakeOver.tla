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
(***************************************************************************)
EXTENDS Integers, Sequences

CONSTANTS
    After,    \* the time of --take-over-after, in ticks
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
    alone |-> FALSE,    \* it is the only voter in its own log; all else is lost at a restart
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

Tick ==
    /\ node' = [n \in Node |-> [node[n] EXCEPT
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
            ![Peer(n)].down = IF isDelivered /\ ~Has(@, "sign") THEN Append(@, "sign") ELSE @]
    /\ UNCHANGED decided

TakeSign(n) ==
    /\ node[n].down # <<>> /\ Head(node[n].down) = "sign"
    /\ Set(n, [node[n] EXCEPT !.down = Tail(@), !.silence = IF Guard("sign_counts") THEN None ELSE @])

\* The peer takes the question from either path. A peer that votes alone is harmless only once it has yielded.
Answer(n) ==
    LET peer == node[Peer(n)]
        yields == peer.alone /\ node[n].alone /\ ~peer.claim
    IN  /\ node[n].age # None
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
        takesOver == state.silence # None /\ waited >= After /\ (~state.alone \/ state.permit = 0)
        isProlonged == state.permit > 0 \/ ~Guard("echo_revives_nothing")
    IN  /\ state.down # <<>> /\ (Head(state.down) = "echo" \/ ~Guard("broker_keeps_order"))
        /\ Has(state.down, "echo")
        /\ Set(n, [state EXCEPT
                !.down = Without1(@, "echo"),
                !.alone = @ \/ takesOver,
                !.permit = IF takesOver \/ isProlonged THEN FromQuestion(state) ELSE @,
                !.silence = IF takesOver THEN None ELSE Max(@, 0)])

Renew(n) ==
    /\ node[n].alone /\ (Guard("needs_permit") => node[n].permit > 0)
    /\ Set(n, [node[n] EXCEPT !.claim = TRUE])

\* A new session lacks what the broker had for the old one.
Reconnect(n) ==
    Set(n, [node[n] EXCEPT !.down = <<>>, !.silence = IF Guard("session_unbroken") THEN None ELSE @])

\* A program may outlive its node until its claim ends.
Restart(n) == Set(n, [Booted EXCEPT !.alone = node[n].alone, !.claim = node[n].claim])

Tiebreak(n) ==
    /\ ~decided /\ ~node[n].alone
    /\ node' = [node EXCEPT ![n].alone = TRUE] /\ decided' = TRUE

\* The node that lost empties its directory, or it had never gone on; then it gets its vote back.
Rejoin(n) ==
    /\ node[Peer(n)].alone /\ ~node[n].claim
    /\ node' = [node EXCEPT ![n] = Booted, ![Peer(n)].alone = FALSE, ![Peer(n)].claim = FALSE]
    /\ decided' = FALSE

Next ==
    \/ Tick
    \/ \E n \in Node :
         \/ Ask(n) \/ Broker(n) \/ TakeSign(n) \/ TakeEcho(n) \/ Answer(n) \/ TakeAnswer(n)
         \/ Renew(n) \/ Reconnect(n) \/ Restart(n) \/ Tiebreak(n) \/ Rejoin(n)

Spec == Init /\ [][Next]_vars

NeverTwice == \E n \in Node : ~node[n].claim
=============================================================================
