------------------------------- MODULE Growth -------------------------------
(***************************************************************************)
(* Who votes in a cluster that was founded without a list of voters.       *)
(*                                                                         *)
(* The founder votes alone.  Other nodes join as learners, and the leader  *)
(* gives votes to one, three or five.  Nodes start, are killed, stop in    *)
(* good order and lose their disks.  The rules are those of growth.rs and  *)
(* departure.rs in crates/replica/src/steering.                            *)
(*                                                                         *)
(* Joint shows that any change of voters is safe, so here it is one step,  *)
(* which needs a running majority of the old voters and of the new.  The   *)
(* question is whether the cluster can go on deciding.  Every node knows   *)
(* who runs, and a member that runs holds the log.  There is no time: each *)
(* time the leader looks, any voter that is gone may have been so for      *)
(* long, and any that runs may have come too lately to count.  Metrics and *)
(* names may order the nodes in any way.                                   *)
(***************************************************************************)
EXTENDS Integers, FiniteSets, TLC

CONSTANTS
    Node,         \* Names: the numbers from 1 on.  The first founds.
    MaxLost,      \* How many voters may have lost their disks at a time: a bound of the model.
    MaxStopping,  \* How many nodes may be stopping at a time: see StopLeavesLeader.
    Without       \* The guards that are taken away: see Guard.

\* A member is a key: n is the key that the node n has now, -n the one that it lost with its disk.
VARIABLES
    phase,     \* [Node -> "off", "up", "stopping", or "done": about to exit]
    voters,    \* Keys.
    learners,  \* Keys; lost ones are left out, since no rule gives them a vote.
    leader,    \* A node, or 0.
    calm,      \* The stop under way began under a leader, and no node was killed since.
    together   \* A voter has stopped in good order within the last seconds.
vars == <<phase, voters, learners, leader, calm, together>>

Guard(guard) == guard \notin Without
Guards == {
    "an even number of voters is made odd",
    "only a learner that runs gets a vote",
    "a voter that is gone for long loses its vote",
    "a newcomer replaces the voter whose name it bears",
    "a voter that stops does not count on those that are gone",
    "voters that stop together keep their votes"}
ASSUME Without \subseteq Guards

Target == 5
Size(set) == Cardinality(set)
Min(a, b) == IF a < b THEN a ELSE b

Running == {n \in Node : phase[n] # "off"}
Stopping == {n \in Node : phase[n] \in {"stopping", "done"}}
Members == voters \union learners
Spares == IF Guard("only a learner that runs gets a vote") THEN learners \intersect Running ELSE learners
HasMajority(set, running) == 2 * Size(set \intersect running) > Size(set)
IsLive(set) == HasMajority(set, Running)

Init ==
    /\ phase = [n \in Node |-> IF n = 1 THEN "up" ELSE "off"]
    /\ voters = {1} /\ learners = {} /\ leader = 1 /\ calm = FALSE /\ together = FALSE

-----------------------------------------------------------------------------
(* The rules.  Each gives the sets of voters that it may propose. *)

\* Votes::next.  Those in stay keep their vote, and spares get one, first those in first, up to an odd
\* number.  If the number is even all the same, one of leave goes on counting, or else one gives its vote up.
Choices(stay, leave, spares, first, target) ==
    LET here == Min(Size(stay) + Size(spares), target)
        odd == IF here % 2 = 0 THEN here - 1 ELSE here
        count == IF odd > Size(stay) THEN odd - Size(stay) ELSE 0
        added == {set \in SUBSET spares : Size(set) = count /\ (first \subseteq set \/ set \subseteq first)}
        MadeOdd(set) ==
            IF Size(set) % 2 = 1 \/ ~Guard("an even number of voters is made odd") THEN {set}
            ELSE IF leave # {} THEN {set \union {key} : key \in leave}
            ELSE {set \ {key} : key \in IF stay \subseteq Running THEN stay \ {leader} ELSE stay \ Running}
    IN UNION {MadeOdd(stay \union set) : set \in added}

\* The members for which it matters whether they have run for a while.
Newcomers == Spares \union {n \in voters \intersect Running : -n \in voters}

\* next_votes, where the voters in long are gone for long, and the nodes in steady have run for a while.
NextVotes(long, steady) ==
    LET replaced == {key \in voters : -key \in steady /\ key < 0}
        leave == long \union IF Guard("a newcomer replaces the voter whose name it bears") THEN replaced ELSE {}
        spares == steady \intersect learners
    IN Choices(voters \ leave, leave, spares, {n \in spares : -n \in leave}, Target)

Gone == IF Guard("a voter that is gone for long loses its vote") THEN voters \ Running ELSE {}
Looks == UNION {NextVotes(long, steady) : long \in SUBSET Gone, steady \in SUBSET Newcomers}

\* farewell_changes, of a voter that stops and does not lead.
Farewells(n) ==
    LET others == voters \ {n}
        OrWithoutGone(set) ==
            IF HasMajority(set, Running \ {n}) \/ ~Guard("a voter that stops does not count on those that are gone")
            THEN {set}
            ELSE IF together /\ Guard("voters that stop together keep their votes") THEN {}
            ELSE Choices(others \intersect Running, {n}, Spares, {}, Size(voters))
    IN UNION {OrWithoutGone(set) : set \in Choices(others, {n}, Spares, {}, Size(voters))}

\* promotes_successor, of a leader that stops: only if no other voter could lead.
Staying(set) == {n \in set : phase[n] # "done"}
Heirs == Staying(voters \intersect Running) \ {leader}
Successions == IF Heirs = {} THEN {voters \union {n} : n \in Staying(Spares)} ELSE {}

\* What consensus accepts.  That there is a leader means that a majority of the old voters runs.
IsAccepted(set) == leader \in set /\ IsLive(set) /\ (set \ voters) \subseteq Running

\* A voter that loses its vote is a learner.
Change(set) ==
    /\ IsAccepted(set)
    /\ voters' = set
    /\ learners' = (Members \ set) \intersect Node

-----------------------------------------------------------------------------
(* Nodes come, and get votes. *)

Start(n) ==
    /\ phase[n] = "off"
    /\ phase' = [phase EXCEPT ![n] = "up"]
    /\ UNCHANGED <<voters, learners, leader, calm>>

Elect(n) ==
    /\ leader = 0 /\ n \in voters /\ phase[n] = "up" /\ IsLive(voters)
    /\ leader' = n
    /\ UNCHANGED <<phase, voters, learners, calm>>

\* ask_to_join: while there is room, or a voter has the node's name.
MayJoin(n) ==
    /\ phase[n] = "up" /\ n \notin Members
    /\ Size(Members \intersect Running) < Target \/ -n \in voters

Join(n) ==
    /\ leader # 0 /\ MayJoin(n)
    /\ learners' = learners \union {n}
    /\ UNCHANGED <<phase, voters, leader, calm>>

Look ==
    /\ leader # 0 /\ phase[leader] = "up"
    /\ \E set \in Looks \ {voters} : Change(set)
    /\ UNCHANGED <<phase, leader, calm>>

-----------------------------------------------------------------------------
(* Nodes go. *)

\* A leader without a majority steps down.
Ends(n) ==
    /\ phase' = [phase EXCEPT ![n] = "off"]
    /\ leader' = IF n # leader /\ HasMajority(voters, Running \ {n}) THEN leader ELSE 0
    /\ UNCHANGED <<voters, learners>>

\* Also a node that stops, and whose time for that is up.
Kill(n) == phase[n] # "off" /\ Ends(n) /\ calm' = FALSE

Wipe(n) ==
    /\ phase[n] = "off" /\ n \in Members
    /\ n \in voters => -n \notin voters /\ Size(voters \ Node) < MaxLost
    /\ voters' = IF n \in voters THEN (voters \ {n}) \union {-n} ELSE voters
    /\ learners' = learners \ {n}
    /\ UNCHANGED <<phase, leader, calm>>

Stop(n) ==
    /\ phase[n] = "up" /\ Size(Stopping) < MaxStopping
    /\ phase' = [phase EXCEPT ![n] = "stopping"]
    /\ calm' = (leader # 0 /\ ~together /\ (Stopping = {} \/ calm))
    /\ UNCHANGED <<voters, learners, leader>>

HandOver(n) ==
    /\ phase[n] = "stopping" /\ n = leader
    /\ leader' \in Heirs
    /\ UNCHANGED <<phase, voters, learners, calm>>

PromoteSuccessor(n) ==
    /\ phase[n] = "stopping" /\ n = leader
    /\ \E set \in Successions : Change(set)
    /\ UNCHANGED <<phase, leader, calm>>

\* The node asks once, and goes whatever the answer is.  Until it has gone the others count on it.
Farewell(n) ==
    /\ phase[n] = "stopping" /\ n # leader
    /\ phase' = [phase EXCEPT ![n] = "done"]
    /\ IF leader # 0 /\ n \in voters /\ Farewells(n) # {}
       THEN \E set \in Farewells(n) : IF IsAccepted(set) THEN Change(set) ELSE UNCHANGED <<voters, learners>>
       ELSE UNCHANGED <<voters, learners>>
    /\ UNCHANGED <<leader, calm>>

MayExit(n) ==
    \/ phase[n] = "done"
    \/ phase[n] = "stopping" /\ n = leader /\ Heirs = {} /\ Successions = {}

Exit(n) ==
    /\ MayExit(n) /\ Ends(n) /\ calm' = (calm /\ Stopping # {n} /\ leader' # 0)
    /\ together' = (together \/ n \in voters)

SecondsPass == together /\ together' = FALSE /\ UNCHANGED <<phase, voters, learners, leader, calm>>

Next ==
    \/ SecondsPass
    \/ \E n \in Node : Exit(n)
    \/ /\ UNCHANGED together
       /\ \/ Look
          \/ \E n \in Node :
              \/ Start(n) \/ Elect(n) \/ Join(n) \/ Kill(n) \/ Wipe(n)
              \/ Stop(n) \/ HandOver(n) \/ PromoteSuccessor(n) \/ Farewell(n)
Spec == Init /\ [][Next]_vars

\* No rule tells names apart, so two states are the same if they have as many nodes of each kind.
View ==
    LET Kind(n) ==
            (CASE phase[n] = "off" -> 0 [] phase[n] = "up" -> 1 [] phase[n] = "stopping" -> 2 [] OTHER -> 3)
            + (IF n = leader THEN 4 ELSE IF n \in voters THEN 8 ELSE IF n \in learners THEN 12 ELSE 0)
            + (IF -n \in voters THEN 16 ELSE 0)
    IN <<calm, together, SortSeq([n \in Node |-> Kind(n)], <)>>

-----------------------------------------------------------------------------
(* What must hold. *)

\* No rule applies, if just the voters in long are gone for long.
Rests(long) ==
    /\ leader # 0 /\ Stopping = {}
    /\ \A n \in Node : ~MayJoin(n)
    /\ NextVotes(long, Newcomers) = {voters}

\* Votes never rest at two or four, and that does not wait for anyone to be gone for long.
RestsOdd == Size(voters) % 2 = 0 => ~Rests({})

\* In the end three or four running nodes survive the loss of any one, and five or more of any two.
\* If all voters run, they are one, three or five accordingly.
RestsAsPromised == Rests(Gone) =>
    LET losses == (Min(Size(Running), Target) - 1) \div 2 IN
    /\ 2 * (Size(voters \intersect Running) - losses) > Size(voters)
    /\ voters \subseteq Running => Size(voters) = 2 * losses + 1

\* A node that lost its disk is not kept from voting by its former key, not even for a while.
NewcomerTakesOver == (\E n \in Running \ voters : -n \in voters) => ~Rests({})

\* No rule proposes voters without a running majority, or more than five: consensus need not refuse.
\* And silence alone takes no cluster below three voters.
ProposalsAreSound == leader # 0 =>
    LET IsSound(set) == IsAccepted(set) /\ Size(set) <= Target IN
    /\ IF phase[leader] = "up"
       THEN \A set \in Looks : IsSound(set) /\ (Size(voters) >= 3 => Size(set) >= 3)
       ELSE \A set \in Successions : IsSound(set)
    /\ \A n \in (Stopping \intersect voters) \ {leader} : \A set \in Farewells(n) : IsSound(set)

\* A node that stops in good order leaves the members that run a leader with a majority, whatever
\* happened before its stop began, unless another voter has just stopped.
\* This holds for one stop at a time only: of three voters, two that stop
\* together each count on the other and keep their votes.  MaxStopping = 2 shows it.
StopLeavesLeader == \A n \in Stopping :
    calm /\ MayExit(n) /\ (Members \intersect Running) \ Stopping # {} =>
        leader \notin {0, n} /\ HasMajority(voters, Running \ {n})

\* Voters that are shut down together leave no machine indispensable at the next start.
PowerDownKeepsThree == together /\ leader # 0 /\ Size(voters) >= 3 =>
    \A n \in (Stopping \intersect voters) \ {leader} : \A set \in Farewells(n) : Size(set) >= 3
=============================================================================
