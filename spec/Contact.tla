------------------------------- MODULE Contact ------------------------------
(***************************************************************************)
(* The rules of `elect` that keep the leaders of different clusters apart: *)
(* crates/replica/src/split_brain/contact.rs.                              *)
(*                                                                         *)
(* One broker forwards all messages in one order, so a heartbeat is one    *)
(* step: it passes the broker, every connected node hears it, and it is    *)
(* confirmed.  A lease counts from the sending, so a delay only shortens   *)
(* it.  Lease.tla keeps the leaders of one cluster apart, so here any      *)
(* member may send a heartbeat at any time.  The clocks do not drift.      *)
(***************************************************************************)
EXTENDS Integers, FiniteSets

CONSTANTS
    Node,       \* All begin in one cluster.
    Patient,    \* The nodes with the longer failover time.
    Short, Long,\* X for the other nodes, and for these.
    Without     \* The guards that are taken away: see Holds.

VARIABLES
    cluster,    \* [Node -> the node that created its cluster, or "first"]
    connected,  \* The nodes that have a session.
    quiet,      \* [Node -> how long it has listened in this session without hearing another cluster]
    alone,      \* [Node -> how long it has not heard another leader of its own cluster]
    right,      \* [Node -> the age of its last confirmed heartbeat, or of its predecessor's]
    works       \* The nodes whose present process has sent that heartbeat.
vars == <<cluster, connected, quiet, alone, right, works>>

Holds(guard) == guard \notin Without
Guards == {
    "a new session listens anew",
    "a restart keeps the age of the right",
    "a copy inherits no right",
    "a notice restarts the wait of all",
    "a notice waits for the old cluster's leaders",
    "the longest known lease is waited for"}
ASSUME Without \subseteq Guards

Min(a, b) == IF a < b THEN a ELSE b

X(n) == IF n \in Patient THEN Long ELSE Short

\* The retained record shows the longest X.
Wait(n) == IF Holds("the longest known lease is waited for") /\ Patient /= {} THEN Long ELSE X(n)

HasRight(n) == right[n] < X(n)

Heartbeat(n) ==
    /\ n \in connected /\ (HasRight(n) \/ quiet[n] >= Wait(n))
    /\ right' = [right EXCEPT ![n] = 0]
    /\ works' = works \cup {n}
    /\ quiet' = [m \in Node |-> IF cluster[m] /= cluster[n] THEN 0 ELSE quiet[m]]
    /\ alone' = [m \in Node |-> IF m /= n /\ cluster[m] = cluster[n] THEN 0 ELSE alone[m]]
    /\ UNCHANGED <<cluster, connected>>

Connect(n) ==
    /\ n \notin connected /\ connected' = connected \cup {n}
    /\ quiet' = [quiet EXCEPT ![n] = IF Holds("a new session listens anew") THEN 0 ELSE Long]
    /\ UNCHANGED <<cluster, alone, right, works>>

Disconnect(n) ==
    /\ n \in connected /\ connected' = connected \ {n}
    /\ quiet' = [quiet EXCEPT ![n] = 0]
    /\ UNCHANGED <<cluster, alone, right, works>>

\* The process ends, and the next one on its data directory reads what it has left in memory.
Restart(n) ==
    /\ n \in works /\ n \notin connected /\ works' = works \ {n}
    /\ right' = [right EXCEPT ![n] = IF Holds("a restart keeps the age of the right") THEN @ ELSE 0]
    /\ UNCHANGED <<cluster, connected, quiet, alone>>

Creates(n) ==
    /\ \A m \in Node : cluster[m] /= n
    /\ cluster' = [cluster EXCEPT ![n] = n]
    /\ works' = works \ {n}
    /\ connected' = connected \ {n}

\* A node creates a cluster as a new node.  A sole voter on a copy of m's directory is a cluster of its own too.
Found(n, m) ==
    /\ Creates(n)
    /\ right' = [right EXCEPT ![n] = IF Holds("a copy inherits no right") THEN Long ELSE right[m]]
    /\ quiet' = [quiet EXCEPT ![n] = 0]
    /\ UNCHANGED alone

\* The same after a notice.  The session ends, and the node hears nothing until it connects again.
FoundAfterNotice(n) ==
    /\ n \in connected /\ quiet[n] >= Wait(n)
    /\ alone[n] >= Wait(n) \/ ~Holds("a notice waits for the old cluster's leaders")
    /\ Creates(n)
    /\ right' = [right EXCEPT ![n] = 0]
    /\ quiet' = [m \in Node |-> IF m = n \/ Holds("a notice restarts the wait of all") THEN 0 ELSE quiet[m]]
    /\ UNCHANGED alone

Tick ==
    /\ quiet' = [n \in Node |-> IF n \in connected THEN Min(Long, quiet[n] + 1) ELSE 0]
    /\ alone' = [n \in Node |-> Min(Long, alone[n] + 1)]
    /\ right' = [n \in Node |-> Min(Long, right[n] + 1)]
    /\ UNCHANGED <<cluster, connected, works>>

Init ==
    /\ cluster = [n \in Node |-> "first"]
    /\ connected = {} /\ works = {}
    /\ quiet = [n \in Node |-> 0]
    /\ alone = [n \in Node |-> Long]
    /\ right = [n \in Node |-> Long]

Next ==
    \/ Tick
    \/ \E n \in Node :
        \/ Heartbeat(n) \/ Connect(n) \/ Disconnect(n) \/ Restart(n) \/ FoundAfterNotice(n)
        \/ \E m \in Node : Found(n, m)

Spec == Init /\ [][Next]_vars

\* No lease is longer than X, so this covers leases of any length.
OneClusterWorks == \A a, b \in works : HasRight(a) /\ HasRight(b) => cluster[a] = cluster[b]

=============================================================================
