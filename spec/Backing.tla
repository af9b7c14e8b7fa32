------------------------------ MODULE Backing ------------------------------
(* The rule of `replicas`: a node leads only while a majority backs it. The  *)
(* code is crates/replica/src/backing.                                       *)
(*                                                                           *)
(* At most one process runs in a slot. Processes keep nothing when they end, *)
(* and any of them may want to lead at any time, so the model needs neither  *)
(* Raft nor a broker. Messages are lost, repeated and delayed.               *)
(*                                                                           *)
(* Times are ticks that are left, so the search covers runs of any length.   *)
(* A poll counts down from when it was sent, and a promise from its receipt. *)
EXTENDS Naturals, FiniteSets

CONSTANTS Slots, Candidates, Lease, Without

VARIABLES
    promise,    \* whom each process backs, and for how long
    polls,      \* what is left of each candidate's polls
    grants,     \* what is left of the best grant that each slot has sent to a candidate
    released    \* the slots whose promise a candidate's release may end

vars == <<promise, polls, grants, released>>

Has(guard) == guard \notin Without
Nobody == "nobody"
Less(n) == IF n > 0 THEN n - 1 ELSE 0
Max(a, b) == IF a > b THEN a ELSE b
NoGrants == [s \in Slots |-> 0]

Init ==
    /\ promise = [s \in Slots |-> [to |-> Nobody, left |-> Lease]]
    /\ polls = [c \in Candidates |-> {}]
    /\ grants = [c \in Candidates |-> NoGrants]
    /\ released = {}

Poll(c) ==
    /\ polls' = [polls EXCEPT ![c] = @ \cup {Lease}]
    /\ UNCHANGED <<promise, grants, released>>

(* A grant counts from when it is sent, since a delay could only shorten it. *)
Grant(s, c) == \E left \in polls[c] :
    /\ Has("one_leader") => promise[s].left = 0 \/ promise[s].to = c
    /\ promise' = [promise EXCEPT ![s] = [to |-> c, left |-> Lease]]
    /\ grants' = [grants EXCEPT ![c][s] = Max(@, left)]
    /\ released' = IF Has("release_names_poll") THEN released \ {s} ELSE released
    /\ UNCHANGED polls

(* A leader whose work has stopped gives up the answers to all its polls.    *)
Release(c) ==
    /\ polls' = [polls EXCEPT ![c] = {}]
    /\ grants' = [grants EXCEPT ![c] = NoGrants]
    /\ released' = released \cup {s \in Slots : promise[s].to = c}
    /\ UNCHANGED promise

OnRelease(s) ==
    /\ s \in released
    /\ promise' = [promise EXCEPT ![s].left = 0]
    /\ released' = released \ {s}
    /\ UNCHANGED <<polls, grants>>

(* Its predecessor's grants stay valid, and promises to that one run out.    *)
Replace(s) ==
    /\ promise' = [t \in Slots |->
         IF t = s THEN [to |-> Nobody, left |-> IF Has("new_process_waits") THEN Lease ELSE 0]
         ELSE IF promise[t].to = s THEN [promise[t] EXCEPT !.to = Nobody] ELSE promise[t]]
    /\ polls' = [c \in Candidates |-> IF c = s THEN {} ELSE polls[c]]
    /\ grants' = [c \in Candidates |-> IF c = s THEN NoGrants ELSE grants[c]]
    /\ released' = released \ {s}

Tick ==
    /\ promise' = [s \in Slots |-> [promise[s] EXCEPT !.left = Less(@)]]
    /\ polls' = [c \in Candidates |-> {Less(left) : left \in polls[c]} \ {0}]
    /\ grants' = [c \in Candidates |-> [s \in Slots |-> Less(grants[c][s])]]
    /\ UNCHANGED released

Next ==
    \/ \E c \in Candidates : Poll(c) \/ Release(c) \/ \E s \in Slots : Grant(s, c)
    \/ \E s \in Slots : OnRelease(s) \/ Replace(s)
    \/ Tick

Spec == Init /\ [][Next]_vars

Leads(c) == 2 * Cardinality({s \in Slots : grants[c][s] > 0}) > Cardinality(Slots)

OneBackedLeader == Cardinality({c \in Candidates : Leads(c)}) <= 1
=============================================================================
