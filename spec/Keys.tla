-------------------------------- MODULE Keys --------------------------------
(***************************************************************************)
(* User keys after a take-over without an operator                         *)
(* (crates/replica/src/missing_writes.rs, split_brain/keys.rs).            *)
(*                                                                         *)
(* Two nodes vote together, or one votes alone. Consensus and the          *)
(* tiebreaker (Pair.tla) are one step each. Any node may stop, lose its    *)
(* disk, or be replaced by a third one, and the broker may return to any   *)
(* earlier state. A node that waits for its peer may take over at any      *)
(* time: TakeOver.tla has the timing, which matters only for claims.       *)
(*                                                                         *)
(* A position stands for a term or a configuration, which the leader       *)
(* announces on the broker in the step that commits it.                    *)
(***************************************************************************)
EXTENDS Integers, FiniteSets

CONSTANTS
    Node,
    MaxWrites,
    MaxPosition,
    Without   \* the guards that are taken away

Guard(name) == name \notin Without
None == 0

VARIABLES
    node,
    writes,    \* how many writes have been acknowledged
    position,  \* the highest position so far
    hint,      \* the position that the broker retains
    ended,     \* the nodes whose will the broker retains for the process that the hint names
    broken     \* the promises that a step has broken

vars == <<node, writes, position, hint, ended, broken>>

Empty == [
    role |-> "empty",  \* "paired", "alone" or "empty"
    up |-> TRUE,
    keys |-> {},       \* the writes on its disk
    at |-> 0,          \* its position; a take-over that may lack writes leaves it as it was
    peer |-> None,     \* the other voter, or the node whose return ends the refusal
    refuses |-> FALSE] \* it has the record of missing writes

Init ==
    /\ node = [n \in Node |-> IF n <= 2 THEN [Empty EXCEPT !.role = "paired", !.at = 1, !.peer = 3 - n] ELSE Empty]
    /\ writes = 0 /\ position = 1 /\ hint = 1 /\ ended = {} /\ broken = {}

IsPair(n, m) ==
    /\ node[n].role = "paired" /\ node[m].role = "paired"
    /\ node[n].peer = m /\ node[m].peer = n /\ node[n].at = node[m].at
IsLed(n) == node[n].role = "paired" /\ node[n].up /\ node[node[n].peer].up /\ IsPair(n, node[n].peer)
Waits(n) == node[n].role = "paired" /\ node[n].up /\ ~IsLed(n)
Serves(n) == IsLed(n) \/ (node[n].role = "alone" /\ node[n].up /\ ~node[n].refuses)

Kept == UNION {node[n].keys : n \in Node}

Write(n) ==
    /\ Serves(n) /\ writes < MaxWrites /\ writes' = writes + 1
    /\ node' = [m \in Node |-> IF m = n \/ (IsLed(n) /\ m = node[n].peer)
                               THEN [node[m] EXCEPT !.keys = @ \cup {writes + 1}] ELSE node[m]]
    /\ UNCHANGED <<position, hint, ended, broken>>

Advance == position < MaxPosition /\ position' = position + 1 /\ hint' = position + 1

\* The tiebreaker may let a peer that runs continue alone.
Stop(n) ==
    /\ node[n].up
    /\ ended' = IF IsLed(n) \/ ~Guard("will_of_named_process") THEN ended \cup {n} ELSE ended \ {n}
    /\ \/ node' = [node EXCEPT ![n].up = FALSE] /\ UNCHANGED <<position, hint>>
       \/ /\ IsLed(n) /\ Advance
          /\ node' = [node EXCEPT ![n].up = FALSE,
                                  ![node[n].peer] = [@ EXCEPT !.role = "alone", !.at = position + 1, !.peer = None]]
    /\ UNCHANGED <<writes, broken>>

Start(n) == ~node[n].up /\ node' = [node EXCEPT ![n].up = TRUE] /\ UNCHANGED <<writes, position, hint, ended, broken>>

LoseDisk(n) ==
    /\ ~node[n].up /\ node' = [node EXCEPT ![n] = Empty] /\ ended' = ended \ {n}
    /\ UNCHANGED <<writes, position, hint, broken>>

\* The file is from before the nodes stopped, or there is none.
BrokerGoesBack == hint' \in 0..hint /\ ended' = {} /\ UNCHANGED <<node, writes, position, broken>>

\* A node whose log is part of the leader's gets the second vote.
Pair(n, m) ==
    /\ node[n].role = "alone" /\ Serves(n) /\ node[m].up /\ m # n /\ Advance
    /\ node[m].role # "alone" /\ node[m].keys \subseteq node[n].keys
    /\ LET voter == [node[n] EXCEPT !.role = "paired", !.at = position + 1]
       IN  node' = [node EXCEPT ![n] = [voter EXCEPT !.peer = m], ![m] = [voter EXCEPT !.peer = n]]
    /\ UNCHANGED <<writes, ended, broken>>

TakeOverFromSilentPeer(n) ==
    /\ Waits(n) /\ ~node[node[n].peer].up
    /\ node' = [node EXCEPT ![n].role = "alone", ![n].refuses = Guard("silent_peer_refuses")]
    /\ UNCHANGED <<writes, position, hint, ended, broken>>

HearsNewer(n) == \E m \in Node : node[m].up /\ node[m].at > node[n].at

TakeOverFromLostDisk(n) ==
    LET isComplete == /\ hint = node[n].at \/ ~Guard("hint_shows_no_progress")
                      /\ n \in ended \/ ~Guard("broker_saw_the_end")
    IN  /\ Waits(n) /\ node[node[n].peer].up /\ node[node[n].peer].role = "empty"
        /\ Guard("newest_takes_over") => ~HearsNewer(n)
        /\ broken' = IF HearsNewer(n) THEN broken \cup {"outdated"} ELSE broken
        /\ IF isComplete
           THEN Advance /\ node' = [node EXCEPT ![n].role = "alone", ![n].peer = None, ![n].at = position + 1]
           ELSE /\ node' = [node EXCEPT ![n].role = "alone", ![n].peer = None, ![n].refuses = TRUE]
                /\ UNCHANGED <<position, hint>>
        /\ UNCHANGED <<writes, ended>>

\* The silent peer is back with its disk and has committed nothing since, so it follows.
PeerFollows(n) ==
    LET m == node[n].peer
    IN  /\ node[n].role = "alone" /\ node[n].up /\ node[n].refuses /\ m # None
        /\ node[m].up /\ IF Guard("peer_has_its_disk") THEN node[m].role = "paired" /\ node[m].at = node[n].at
                         ELSE node[m].role = "empty"
        /\ Advance
        /\ node' = [node EXCEPT ![n].refuses = FALSE, ![n].peer = None, ![n].at = position + 1, ![m] = Empty]
        /\ UNCHANGED <<writes, ended, broken>>

\* Node n has taken over and meets another sole voter. The loser sets its keys aside, so they count as kept.
Meet(n, m) ==
    LET otherWins == Guard("newer_keys_win") /\ node[m].keys # node[n].keys /\ node[m].at > node[n].at
        winner == IF otherWins THEN m ELSE n
        loser == IF otherWins THEN n ELSE m
        vouches == ~node[loser].refuses \/ node[loser].peer = winner \/ ~Guard("loser_vouches_for_all")
        refuses == node[winner].refuses /\ ~(node[winner].peer = loser /\ vouches)
    IN  /\ m # n /\ node[n].refuses /\ \A k \in {n, m} : node[k].up /\ node[k].role = "alone"
        /\ node' = [node EXCEPT ![loser] = Empty, ![winner].refuses = refuses,
                                ![winner].peer = IF refuses /\ @ # loser THEN @ ELSE None]
        /\ broken' = IF ~refuses /\ ~(node[loser].keys \subseteq node[winner].keys) THEN broken \cup {"set aside"} ELSE broken
        /\ UNCHANGED <<writes, position, hint, ended>>

Next ==
    \/ BrokerGoesBack
    \/ \E n \in Node :
         \/ Write(n) \/ Stop(n) \/ Start(n) \/ LoseDisk(n)
         \/ TakeOverFromSilentPeer(n) \/ TakeOverFromLostDisk(n) \/ PeerFollows(n)
         \/ \E m \in Node : Pair(n, m) \/ Meet(n, m)

Spec == Init /\ [][Next]_vars

\* A node that serves keys has every acknowledged write of which a copy is left.
Durable == "set aside" \notin broken /\ \A n \in Node : Serves(n) => Kept \subseteq node[n].keys

NewestTakesOver == "outdated" \notin broken
=============================================================================
