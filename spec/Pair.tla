-------------------------------- MODULE Pair --------------------------------
(***************************************************************************)
(* Two voters and a tiebreaker (crates/replica/src/pair).                  *)
(*                                                                         *)
(* While both vote, every commit needs both, so each holds all that is     *)
(* committed. A tiebreaker lets at most one of them append a configuration *)
(* in which it votes alone.                                                *)
(*                                                                         *)
(* The two first agree on an epoch, by an invitation and its acceptance.   *)
(*                                                                         *)
(* Kind = "broker": each writes a retained flag, "clear" in the epoch. A   *)
(* node raises its flag, reads it back, and goes alone if it then reads    *)
(* that the peer's flag is clear.                                          *)
(*                                                                         *)
(* Kind = "fence": a node goes alone once its command has confirmed that   *)
(* the peer was switched off.                                              *)
(*                                                                         *)
(* Frames are lost, repeated and delayed at will. Publishes and answers    *)
(* are lost at will, and keep their order within a session. What an ended  *)
(* session had sent may still arrive. A broker that restarts has any flags *)
(* that it ever had, or none. No step depends on time.                     *)
(*                                                                         *)
(* Frames and entries do not depend on a session: they may come over a     *)
(* direct path while the broker is away, and in one direction only.        *)
(* Standby.tla has these paths one by one.                                 *)
(*                                                                         *)
(* Raft is reduced to atomic elections and replication; RaftOverMqtt.tla   *)
(* has its messages.                                                       *)
(***************************************************************************)
EXTENDS Naturals, Sequences, FiniteSets

CONSTANTS
    Kind,        \* "broker" or "fence"
    MaxEpochs,   \* invitations, and as many acceptances
    MaxFaults,   \* restarts of nodes and of the broker, and reconnects
    MaxAppends,  \* entries that leaders append, beside those of going alone
    MaxAttempts, \* raised flags, or fence commands
    Begins,      \* the voters of the first configuration
    Without      \* the guards that are taken away

Node == {1, 2}
Peer(n) == 3 - n
Guard(name) == name \notin Without
None == <<>>
NoFlag == [epoch |-> None, raised |-> FALSE]

VARIABLES
    term, leads, log, commit,  \* Raft, for each node
    committed,                 \* the longest log that was committed
    lost,                      \* a commit did not extend it
    lastToken, fell,           \* the term of the last leader; a later leader had no higher one
    pair,                      \* the tiebreaker's state of each node, in memory only
    frames,                    \* invitations and acceptances that were ever sent
    flag,                      \* the broker's flags
    up, zombie, down,          \* publishes under way, those of an ended session, answers under way
    used                       \* counters for the bounds

raft == <<term, leads, log, commit, committed, lost, lastToken, fell>>
broker == <<flag, up, zombie, down>>
vars == <<raft, pair, frames, broker, used>>

Idle == [epoch |-> None, pending |-> None, invited |-> 0, step |-> "idle"]
Entry(t, voters, outgoing) == [term |-> t, voters |-> voters, outgoing |-> outgoing]

Init ==
    /\ term = [n \in Node |-> 1]
    /\ leads = [n \in Node |-> n = 1]
    /\ committed = <<Entry(1, Begins, {})>>
    /\ log = [n \in Node |-> committed]
    /\ commit = [n \in Node |-> 1]
    /\ lost = FALSE /\ lastToken = 1 /\ fell = FALSE
    /\ pair = [n \in Node |-> Idle]
    /\ frames = {}
    /\ flag = [n \in Node |-> NoFlag]
    /\ up = [n \in Node |-> <<>>] /\ zombie = up /\ down = up
    /\ used = [invitations |-> 0, acceptances |-> 0, faults |-> 0, appends |-> 0, attempts |-> 0]

Use(what, most) == used[what] < most /\ used' = [used EXCEPT ![what] = @ + 1]

-----------------------------------------------------------------------------
\* Raft.

Last(n) == log[n][Len(log[n])]
\* Of at most two voters, a majority is all of them.
Needed(n) == Last(n).voters \cup Last(n).outgoing
IsPrefix(a, b) == Len(a) <= Len(b) /\ a = SubSeq(b, 1, Len(a))
IsSettled(n) == commit[n] = Len(log[n])
Position(n) == Len(log[n])
Max(a, b) == IF a > b THEN a ELSE b

IsUpToDate(n, m) ==
    \/ Last(n).term > Last(m).term
    \/ Last(n).term = Last(m).term /\ Len(log[n]) >= Len(log[m])

Wins(t) == lastToken' = t /\ fell' = (fell \/ t <= lastToken)

Elect(n) ==
    LET voters == Needed(n) \cup {n}
        t == 1 + IF voters = Node THEN Max(term[1], term[2]) ELSE term[n]
    IN  /\ ~leads[n] /\ (n \in Needed(n) \/ ~IsSettled(n))
        /\ \A m \in voters : IsUpToDate(n, m)
        /\ Use("appends", MaxAppends)
        /\ term' = [m \in Node |-> IF m \in voters THEN t ELSE term[m]]
        /\ leads' = [m \in Node |-> IF m \in voters THEN m = n ELSE leads[m]]
        /\ log' = [log EXCEPT ![n] = Append(@, [Last(n) EXCEPT !.term = t])]
        /\ Wins(t)
        /\ UNCHANGED <<commit, committed, lost, pair, frames, broker>>

\* A write, the end of a joint configuration, or a change that gives or takes the peer's vote.
Propose(n) ==
    /\ leads[n] /\ IsSettled(n) /\ n \in Last(n).voters
    /\ Use("appends", MaxAppends)
    /\ \E voters \in IF Last(n).outgoing = {} THEN {{n}, Node} ELSE {Last(n).voters} :
         LET outgoing == IF voters = Last(n).voters THEN {} ELSE Last(n).voters
         IN  log' = [log EXCEPT ![n] = Append(@, Entry(term[n], voters, outgoing))]
    /\ UNCHANGED <<term, leads, commit, committed, lost, lastToken, fell, pair, frames, broker>>

Replicate(n) ==
    LET m == Peer(n) IN
    /\ leads[n] /\ term[n] >= term[m]
    /\ \E k \in commit[m]..Len(log[n]) :
         LET sent == SubSeq(log[n], 1, k) IN
         /\ log' = [log EXCEPT ![m] = IF IsPrefix(sent, @) THEN @ ELSE sent]
         /\ commit' = [commit EXCEPT ![m] = Max(@, IF commit[n] < k THEN commit[n] ELSE k)]
    /\ term' = [term EXCEPT ![m] = term[n]]
    /\ leads' = [leads EXCEPT ![m] = FALSE]
    /\ UNCHANGED <<committed, lost, lastToken, fell, pair, frames, broker, used>>

Commit(n) ==
    /\ leads[n] /\ ~IsSettled(n) /\ Last(n).term = term[n]
    /\ \A m \in Needed(n) : term[m] = term[n] /\ IsPrefix(log[n], log[m])
    /\ commit' = [commit EXCEPT ![n] = Len(log[n])]
    /\ committed' = IF IsPrefix(log[n], committed) THEN committed ELSE log[n]
    /\ lost' = (lost \/ ~(IsPrefix(committed, log[n]) \/ IsPrefix(log[n], committed)))
    /\ UNCHANGED <<term, leads, log, lastToken, fell, pair, frames, broker, used>>

\* By its own log, nothing can have been committed without this node.
IsIndispensable(n) ==
    Guard("indispensable") => n \in Last(n).voters /\ (Last(n).outgoing = {} \/ n \in Last(n).outgoing)

\* A leader keeps its term. Any other node begins the next one: each earlier leader had its vote.
GoAlone(n) ==
    LET keeps == leads[n] \/ ~Guard("next_term")
        t == IF keeps THEN term[n] ELSE term[n] + 1
    IN  /\ IsIndispensable(n) /\ Needed(n) # {n}
        /\ term' = [term EXCEPT ![n] = t]
        /\ leads' = [leads EXCEPT ![n] = TRUE]
        /\ log' = [log EXCEPT ![n] = Append(@, Entry(t, {n}, {}))]
        /\ IF leads[n] THEN UNCHANGED <<lastToken, fell>> ELSE Wins(t)
        /\ UNCHANGED <<commit, committed, lost>>

-----------------------------------------------------------------------------
\* Agreeing on an epoch.

Publish(n, epoch, raised) ==
    up' = IF Kind = "broker" THEN [up EXCEPT ![n] = Append(@, [epoch |-> epoch, raised |-> raised])] ELSE up

\* Each has committed the other's newest configuration. Here every entry is one.
Agrees(n, frame) ==
    /\ Guard("not_during_attempt") => pair[n].step = "idle"
    /\ Guard("same_configuration") => IsSettled(n) /\ frame.at = Position(n)

Invite(n) ==
    /\ pair[n].step = "idle" /\ IsSettled(n)
    /\ Use("invitations", MaxEpochs)
    /\ pair' = [pair EXCEPT ![n].invited = used'.invitations]
    /\ frames' = frames \cup {[to |-> Peer(n), epoch |-> <<used'.invitations>>, at |-> Position(n)]}
    /\ UNCHANGED <<raft, broker>>

\* The node stays in its old epoch until it sees the peer's flag in the new one.
Accept(n) ==
    \E frame \in frames :
        /\ frame.to = n /\ Len(frame.epoch) = 1 /\ Agrees(n, frame)
        /\ IF Kind = "broker" THEN Use("acceptances", MaxEpochs) ELSE UNCHANGED used
        /\ LET epoch == Append(frame.epoch, IF Kind = "broker" THEN used'.acceptances ELSE 0) IN
           /\ frames' = frames \cup {[to |-> Peer(n), epoch |-> epoch, at |-> Position(n)]}
           /\ pair' = IF Kind = "broker" THEN [pair EXCEPT ![n].pending = epoch] ELSE pair
        /\ UNCHANGED <<raft, broker>>

Enter(n, epoch) ==
    /\ pair' = [pair EXCEPT ![n] = [Idle EXCEPT !.epoch = epoch]]
    /\ Publish(n, epoch, FALSE)
    /\ UNCHANGED <<raft, frames, flag, zombie, down, used>>

TakeAcceptance(n) ==
    \E frame \in frames :
        /\ frame.to = n /\ Len(frame.epoch) = 2 /\ Agrees(n, frame)
        /\ Guard("own_invitation") => frame.epoch[1] = pair[n].invited
        /\ frame.epoch # pair[n].epoch
        /\ Enter(n, frame.epoch)

\* The code waits for the peer's flag first, which matters only for availability.
TakePending(n) == pair[n].pending # None /\ pair[n].step = "idle" /\ Enter(n, pair[n].pending)

-----------------------------------------------------------------------------
\* The broker as tiebreaker.

Raise(n) ==
    /\ Kind = "broker" /\ pair[n].epoch # None /\ pair[n].step = "idle" /\ Needed(n) = Node
    /\ Use("attempts", MaxAttempts)
    /\ pair' = [pair EXCEPT ![n] = [Idle EXCEPT
                    !.epoch = pair[n].epoch,
                    !.pending = IF Guard("pending_dropped") THEN None ELSE pair[n].pending,
                    !.step = IF Guard("read_back") THEN "raised" ELSE "read back"]]
    /\ Publish(n, pair[n].epoch, TRUE)
    /\ UNCHANGED <<raft, frames, flag, zombie, down>>

\* The peer was heard again, or its flag is raised too. The flag is never cleared in the same epoch.
GiveUp(n) ==
    /\ pair[n].step \in {"raised", "read back"}
    /\ IF Guard("one_attempt")
       THEN pair' = [pair EXCEPT ![n] = Idle] /\ UNCHANGED <<raft, frames, broker, used>>
       ELSE Enter(n, pair[n].epoch)

Store(n, value) == flag' = [flag EXCEPT ![n] = value]

\* What a flag may have been. One that was raised gives no more than none.
OldFlags == {NoFlag} \cup {[epoch |-> frame.epoch, raised |-> FALSE] : frame \in {f \in frames : Len(f.epoch) = 2}}

\* The broker takes a publish, and has dropped those before it.
Arrive(n) ==
    \/ \E i \in 1..Len(up[n]) :
         /\ Store(n, up[n][i]) /\ up' = [up EXCEPT ![n] = SubSeq(@, i + 1, Len(@))]
         /\ UNCHANGED <<raft, pair, frames, zombie, down, used>>
    \/ \E i \in 1..Len(zombie[n]) :
         /\ Store(n, zombie[n][i]) /\ zombie' = [zombie EXCEPT ![n] = SubSeq(@, i + 1, Len(@))]
         /\ UNCHANGED <<raft, pair, frames, up, down, used>>

\* A subscription is answered; the node may have asked at any earlier time. Answers that it would ignore are left out,
\* and so are those from before it raised its flag: the same answer may be given just after that.
Answer(n) ==
    \E owner \in Node :
        LET answer == [owner |-> owner, flag |-> flag[owner]] IN
        /\ Kind = "broker" /\ pair[n].step # "idle" /\ Len(down[n]) < 2
        /\ IF owner = n THEN flag[n].raised ELSE ~flag[owner].raised /\ (flag[owner] # NoFlag \/ ~Guard("flag_received"))
        /\ \A i \in 1..Len(down[n]) : down[n][i] # answer
        /\ down' = [down EXCEPT ![n] = IF Guard("answers_in_order") THEN Append(@, answer) ELSE <<answer>> \o @]
        /\ UNCHANGED <<raft, pair, frames, flag, up, zombie, used>>

\* A direct path retains nothing, so a flag that comes over it may be of any age.
FlagOverDirectPath(n) ==
    /\ ~Guard("flags_from_broker") /\ pair[n].step # "idle" /\ Len(down[n]) < 2
    /\ \E old \in OldFlags : down' = [down EXCEPT ![n] = Append(@, [owner |-> Peer(n), flag |-> old])]
    /\ UNCHANGED <<raft, pair, frames, flag, up, zombie, used>>

Permits(n, read) ==
    \/ read = [epoch |-> pair[n].epoch, raised |-> FALSE]
    \/ ~Guard("same_epoch") /\ read # NoFlag /\ ~read.raised
    \/ ~Guard("flag_received") /\ read = NoFlag

Read(n) ==
    LET answer == Head(down[n]) IN
    /\ down[n] # <<>>
    /\ down' = [down EXCEPT ![n] = Tail(@)]
    /\ \/ UNCHANGED <<raft, pair>>
       \/ /\ pair[n].step = "raised" /\ answer.owner = n
          /\ answer.flag = [epoch |-> pair[n].epoch, raised |-> TRUE]
          /\ pair' = [pair EXCEPT ![n].step = "read back"] /\ UNCHANGED raft
       \/ /\ pair[n].step = "read back" /\ answer.owner # n /\ Permits(n, answer.flag)
          /\ GoAlone(n)
          /\ pair' = [pair EXCEPT ![n] = [Idle EXCEPT !.pending = pair[n].pending]]
    /\ UNCHANGED <<frames, flag, up, zombie, used>>

-----------------------------------------------------------------------------
\* Faults.

\* A leader sends entries before they are on its own disk. But a node that begins a term alone leads only once its vote
\* and its configuration are there.
BeganAlone(n) == Needed(n) = {n} /\ Last(n).term > log[n][Len(log[n]) - 1].term

Restarts(n) ==
    /\ leads' = [leads EXCEPT ![n] = FALSE]
    /\ \E loses \in {FALSE, leads[n] /\ ~IsSettled(n) /\ ~BeganAlone(n)} :
         log' = IF loses THEN [log EXCEPT ![n] = SubSeq(@, 1, Len(@) - 1)] ELSE log
    /\ UNCHANGED <<term, commit, committed, lost, lastToken, fell>>

AfterRestart(n) == IF Guard("restart_forgets") THEN Idle ELSE [Idle EXCEPT !.epoch = pair[n].epoch]

AfterReconnect(n) == IF Guard("session_unbroken") THEN Idle ELSE pair[n]

SessionEnds(n) ==
    /\ zombie' = [zombie EXCEPT ![n] = @ \o up[n]]
    /\ up' = [up EXCEPT ![n] = <<>>] /\ down' = [down EXCEPT ![n] = <<>>]
    /\ UNCHANGED <<frames, flag>>

Restart(n) ==
    /\ Use("faults", MaxFaults) /\ Restarts(n) /\ SessionEnds(n)
    /\ pair' = [pair EXCEPT ![n] = AfterRestart(n)]

Reconnect(n) ==
    /\ Kind = "broker" /\ Use("faults", MaxFaults) /\ SessionEnds(n)
    /\ pair' = [pair EXCEPT ![n] = AfterReconnect(n)] /\ UNCHANGED raft

\* Answers that had left the broker may still be taken before the end of the session is noticed: that is a Read
\* before this step, since the broker does nothing in between.
BrokerRestarts ==
    /\ Kind = "broker" /\ Use("faults", MaxFaults)
    /\ flag' \in [Node -> OldFlags]
    /\ up' = [n \in Node |-> <<>>] /\ zombie' = up' /\ down' = up'
    /\ pair' = [n \in Node |-> AfterReconnect(n)]
    /\ UNCHANGED <<raft, frames>>

\* Any MQTT client may delete a retained message.
Erase(n) ==
    /\ flag[n] # NoFlag /\ Use("faults", MaxFaults) /\ Store(n, NoFlag)
    /\ UNCHANGED <<raft, pair, frames, up, zombie, down>>

\* What the tiebreaker assumes does not happen: a flag goes back while sessions last, as behind a bridge or in a
\* clustered broker.
SetBack(n) ==
    /\ ~Guard("one_broker") /\ Use("faults", MaxFaults)
    /\ \E old \in OldFlags : Store(n, old)
    /\ UNCHANGED <<raft, pair, frames, up, zombie, down>>

-----------------------------------------------------------------------------
\* The fence.

BeginFence(n) ==
    /\ Kind = "fence" /\ pair[n].epoch # None /\ pair[n].step = "idle" /\ Needed(n) = Node
    /\ Use("attempts", MaxAttempts)
    /\ pair' = [pair EXCEPT ![n].step = "fencing", ![n].invited = 0]
    /\ UNCHANGED <<raft, frames, broker>>

\* The peer may boot again at once.
SwitchOff(n) ==
    /\ pair[n].step = "fencing" /\ Restarts(Peer(n))
    /\ pair' = [pair EXCEPT ![n].step = "peer was off", ![Peer(n)] = AfterRestart(Peer(n))]
    /\ UNCHANGED <<frames, broker, used>>

\* A command that fails or is cancelled gives no permission, whether it has acted or not.
EndFence(n) ==
    /\ pair[n].step \in {"fencing", "peer was off"}
    /\ \/ pair' = [pair EXCEPT ![n].step = "idle"] /\ UNCHANGED raft
       \/ /\ Guard("confirmed_off") => pair[n].step = "peer was off"
          /\ GoAlone(n) /\ pair' = [pair EXCEPT ![n] = Idle]
    /\ UNCHANGED <<frames, broker, used>>

-----------------------------------------------------------------------------

Next ==
    \/ BrokerRestarts
    \/ \E n \in Node :
         \/ Elect(n) \/ Propose(n) \/ Replicate(n) \/ Commit(n)
         \/ Invite(n) \/ Accept(n) \/ TakeAcceptance(n) \/ TakePending(n)
         \/ Raise(n) \/ GiveUp(n) \/ Arrive(n) \/ Answer(n) \/ FlagOverDirectPath(n) \/ Read(n)
         \/ Restart(n) \/ Reconnect(n) \/ Erase(n) \/ SetBack(n)
         \/ BeginFence(n) \/ SwitchOff(n) \/ EndFence(n)

Spec == Init /\ [][Next]_vars

NeverBothAlone == \E n \in Node : Needed(n) # {n}
NothingCommittedIsLost == ~lost
TokensRise == ~fell

\* A leader that keeps leases alive without asking its peer has no rival that could end them.
RenewsAlone(n) ==
    /\ leads[n] /\ log[n][commit[n]].term = term[n] /\ Needed(n) = Node /\ IsIndispensable(n)
    /\ Guard("renews_with_fence") => Kind = "fence"
    /\ Guard("renews_in_epoch") => pair[n].epoch # None
RenewerIsUnrivalled == \A n \in Node : RenewsAlone(n) => ~leads[Peer(n)]
=============================================================================
