------------------------------ MODULE Founding ------------------------------
(***************************************************************************)
(* Clusters that are founded without a list of voters, and meet.           *)
(*                                                                         *)
(* Of the empty nodes that hear each other the smallest founds, alone, and *)
(* the others join.  Two sites that do not hear each other found two       *)
(* clusters.  Once they are bridged, a cluster that holds nothing of users *)
(* ends by an entry of its log, and its nodes join the other one.          *)
(*                                                                         *)
(* Everything known from RaftOverMqtt and Joint is taken for granted: the  *)
(* log of a cluster is one sequence of committed entries, which each of    *)
(* its nodes applies at its own pace, and whichever applies a write may    *)
(* acknowledge it.  There is no time: that who founds has listened for     *)
(* longer than a record takes to the disk is a guard of its own.           *)
(***************************************************************************)
EXTENDS Naturals, Sequences, FiniteSets

CONSTANTS
    Node,      \* Numbers; the smaller one founds.
    Here,      \* The nodes on one side of the bridge.
    Joiners,   \* The nodes that only join.
    MaxLog,    \* How long a log is: a bound of the model.
    Without    \* The guards that are taken away: see Holds.

VARIABLES
    up,        \* Who has started.
    cluster,   \* [Node -> who founded its cluster, or 0]
    saves,     \* Who has decided to found, and has not yet saved that.
    before,    \* [Node -> who had decided so when it started]
    founded,   \* Who has ever founded.
    bridged,   \* Everyone hears everyone.
    log,       \* [Node -> the log of the cluster that it founded]
    applied,   \* [Node -> how much of its cluster's log it has applied]
    holds,     \* [Node -> what its cluster last heard to hold something of users]
    bare,      \* [Node -> what its cluster last heard to hold nothing of them]
    acked,     \* The clusters that have acknowledged a write.
    ended      \* The clusters that a node has left.
vars == <<up, cluster, saves, before, founded, bridged, log, applied, holds, bare, acked, ended>>

Guard(guard) == guard \notin Without
Guards == {
    "the smallest name founds",
    "who founds has listened",
    "a node that only joins never founds",
    "whether it is empty is decided where the end is applied",
    "nothing behind the end is applied",
    "of two empty clusters one stays"}
ASSUME Without \subseteq Guards

Hears(n, m) == m \in up /\ (bridged \/ (n \in Here) = (m \in Here))

\* What a node has applied of its cluster's log holds nothing of users.
IsBare(n) == \A i \in 1..applied[n] : log[cluster[n]][i] # "write"

Init ==
    /\ up = {} /\ saves = {} /\ before = [n \in Node |-> {}] /\ founded = {} /\ bridged = FALSE
    /\ cluster = [n \in Node |-> 0]
    /\ log = [n \in Node |-> <<>>]
    /\ applied = [n \in Node |-> 0]
    /\ holds = [n \in Node |-> {}] /\ bare = [n \in Node |-> {}]
    /\ acked = {} /\ ended = {}

-----------------------------------------------------------------------------
(* The founding. *)

Start(n) ==
    /\ n \notin up
    /\ up' = up \union {n}
    /\ before' = [before EXCEPT ![n] = saves]
    /\ UNCHANGED <<cluster, saves, founded, bridged, log, applied, holds, bare, acked, ended>>

\* Once in its life, as a bound of the model.  No node waits for one that only joins.
Decide(n) ==
    /\ n \in up \ (founded \union saves) /\ cluster[n] = 0
    /\ Guard("a node that only joins never founds") => n \notin Joiners
    /\ \A m \in Node \ {n} : Hears(n, m) =>
        /\ cluster[m] = 0
        /\ Guard("who founds has listened") => m \notin saves \intersect before[n]
        /\ Guard("the smallest name founds") => n < m \/ m \in Joiners
    /\ saves' = saves \union {n}
    /\ UNCHANGED <<up, cluster, before, founded, bridged, log, applied, holds, bare, acked, ended>>

Found(n) ==
    /\ n \in saves
    /\ saves' = saves \ {n} /\ founded' = founded \union {n}
    /\ cluster' = [cluster EXCEPT ![n] = n]
    /\ UNCHANGED <<up, before, bridged, log, applied, holds, bare, acked, ended>>

Join(n, m) ==
    /\ n \in up \ saves /\ cluster[n] = 0 /\ Hears(n, m) /\ cluster[m] # 0
    /\ cluster' = [cluster EXCEPT ![n] = cluster[m]]
    /\ applied' = [applied EXCEPT ![n] = 0]
    /\ UNCHANGED <<up, saves, before, founded, bridged, log, holds, bare, acked, ended>>

-----------------------------------------------------------------------------
(* The meeting.  It comes when both sides have a cluster: before, the      *)
(* bridge makes one side of two.                                           *)

Bridge ==
    /\ ~bridged /\ saves = {}
    /\ bridged' = TRUE
    /\ UNCHANGED <<up, cluster, saves, before, founded, log, applied, holds, bare, acked, ended>>

\* n's cluster hears from m how that one's stands.
Hello(n, m) ==
    LET c == cluster[n] d == cluster[m] IN
    /\ bridged /\ c # 0 /\ d # 0 /\ c # d
    /\ holds' = [holds EXCEPT ![c] = IF IsBare(m) THEN @ \ {d} ELSE @ \union {d}]
    /\ bare' = [bare EXCEPT ![c] = IF IsBare(m) THEN @ \union {d} ELSE @ \ {d}]
    /\ UNCHANGED <<up, cluster, saves, before, founded, bridged, log, applied, acked, ended>>

Log(n, entry) ==
    /\ cluster[n] # 0 /\ Len(log[cluster[n]]) < MaxLog
    /\ log' = [log EXCEPT ![cluster[n]] = Append(@, entry)]
    /\ UNCHANGED <<up, cluster, saves, before, founded, bridged, applied, holds, bare, acked, ended>>

Write(n) == Log(n, "write")

ProposeEnd(n) ==
    /\ cluster[n] # 0 /\ IsBare(n)
    /\ \/ holds[cluster[n]] # {}
       \/ \E d \in bare[cluster[n]] :
            Guard("of two empty clusters one stays") => d < cluster[n]
    /\ Log(n, "end")

\* The node forgets its disk.
Leave(n) ==
    /\ cluster' = [cluster EXCEPT ![n] = 0]
    /\ applied' = [applied EXCEPT ![n] = 0]
    /\ ended' = ended \union {cluster[n]}
    /\ UNCHANGED acked

GoOn(n, entry) ==
    /\ applied' = [applied EXCEPT ![n] = @ + 1]
    /\ acked' = IF entry = "write" THEN acked \union {cluster[n]} ELSE acked
    /\ UNCHANGED <<cluster, ended>>

Apply(n) ==
    /\ cluster[n] # 0 /\ applied[n] < Len(log[cluster[n]])
    /\ LET entry == log[cluster[n]][applied[n] + 1]
           decided == Guard("whether it is empty is decided where the end is applied")
           ends == entry = "end" /\ (decided => IsBare(n)) IN
        \/ ends /\ Leave(n)
        \/ (ends => ~Guard("nothing behind the end is applied")) /\ GoOn(n, entry)
    /\ UNCHANGED <<up, saves, before, founded, bridged, log, holds, bare>>

Next ==
    \/ Bridge
    \/ \E n \in Node : Start(n) \/ Decide(n) \/ Found(n) \/ Write(n) \/ ProposeEnd(n) \/ Apply(n)
    \/ \E n, m \in Node : Join(n, m) \/ Hello(n, m)
Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* What must hold. *)

\* Who hears each other from the beginning is one cluster.
OneClusterASide == ~bridged =>
    \A n, m \in founded : (n \in Here) = (m \in Here) => n = m

\* A write that was acknowledged is in a cluster that nobody leaves.
NothingIsLost == acked \intersect ended = {}

\* Where a cluster was founded one remains.
OneStays == founded # {} => founded \ ended # {}
=============================================================================
