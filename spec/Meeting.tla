------------------------------- MODULE Meeting -------------------------------
(***************************************************************************)
(* Clusters on one broker, of which one at a time may let claims begin.    *)
(* The rules are those of handshake.rs in crates/replica/src/split_brain.  *)
(*                                                                         *)
(* A leader that believes it has precedence bids, under a fresh number.    *)
(* One that believes otherwise yields: it lets its leases run out, and     *)
(* then echoes the other's bid with its own highest token.  A claim begins *)
(* only under a bid that every known cluster has echoed.                   *)
(*                                                                         *)
(* There are no ranks: a leader may believe either at any moment.  There   *)
(* is no time: a lease may run out at any moment, and one that has not was *)
(* renewed.  An echo is kept for ever, and any one may be the last to have *)
(* arrived, so messages are lost, doubled, late and in any order.          *)
(*                                                                         *)
(* A cluster is one log, with one lock.  A claim is written, which gives   *)
(* it its token, and begins later, when its holder is told.                *)
(***************************************************************************)
EXTENDS Naturals, FiniteSets

CONSTANTS
    Cluster,   \* Their names.
    Known,     \* Whether they know of each other from the start.
    MaxToken,  \* The highest token: a bound of the model.  Bids and leaders have none: see View.
    Without    \* The guards that are taken away: see Guard.

VARIABLES
    knows,     \* [Cluster -> the others that it knows of]
    stance,    \* [Cluster -> "no leader", "yields", "bids", or "grants": it bids, and has acted on the echoes]
    bid,       \* [Cluster -> its newest bid]
    echoes,    \* All that were sent: [from, to, bid, token].
    revision,  \* [Cluster -> its revision]
    claim,     \* [Cluster -> the claim in its log]
    highest,   \* [Cluster -> the highest token that it has given out]
    deposed,   \* The clusters with a former leader that yields, and does not know that it is deposed.
    harm       \* What was wrong when a claim began.
vars == <<knows, stance, bid, echoes, revision, claim, highest, deposed, harm>>

Guard(guard) == guard \notin Without
Guards == {
    "a claim waits for an echo",
    "the echo names the current bid",
    "a leader echoes when its leases have run out",
    "a cluster without a leader waits for its leases",
    "a leader that yields grants nothing",
    "the revision is raised",
    "a claim with a lower token runs out",
    "a claim that has run out is not resumed",
    "a leader echoes after a quorum has confirmed it",
    "a new leader knows the clusters that were met",
    \* No node can make sure of these two.  They are what an echo without a leader assumes.
    "a node echoes without a leader only if its cluster has none",
    "a node that echoes without a leader knows the highest token"}
ASSUME Without \subseteq Guards

Max(set) == CHOOSE a \in set : \A b \in set : a >= b

\* "written" and "held" have a lease that is alive.  "lapsed" was held, has run out, and is still in the log.
NoClaim == [state |-> "none", token |-> 0]
HasLease(c) == claim[c].state \in {"written", "held"}
Bids(c) == stance[c] \in {"bids", "grants"}

Init ==
    /\ knows = [c \in Cluster |-> IF Known THEN Cluster \ {c} ELSE {}]
    /\ stance = [c \in Cluster |-> "bids"]
    /\ bid = [c \in Cluster |-> 1]
    /\ echoes = {}
    /\ revision = [c \in Cluster |-> 0]
    /\ claim = [c \in Cluster |-> NoClaim]
    /\ highest = [c \in Cluster |-> 0]
    /\ deposed = {} /\ harm = {}

-----------------------------------------------------------------------------
(* Leaders and what they believe. *)

\* Each cluster learns of each other one by itself.
Meet(c, d) ==
    /\ d \notin knows[c] \union {c}
    /\ knows' = [knows EXCEPT ![c] = @ \union {d}]
    /\ stance' = [stance EXCEPT ![c] = IF @ = "grants" THEN "bids" ELSE @]
    /\ UNCHANGED <<bid, echoes, revision, claim, highest, deposed, harm>>

\* A new leader, or a change of belief.
Bid(c) ==
    /\ ~Bids(c)
    /\ stance' = [stance EXCEPT ![c] = "bids"]
    /\ bid' = [bid EXCEPT ![c] = @ + 1]
    /\ UNCHANGED <<knows, echoes, revision, claim, highest, deposed, harm>>

Yield(c) ==
    /\ stance[c] # "yields" /\ knows[c] # {}
    /\ stance' = [stance EXCEPT ![c] = "yields"]
    /\ UNCHANGED <<knows, bid, echoes, revision, claim, highest, deposed, harm>>

LoseLeader(c) ==
    /\ stance[c] # "no leader"
    /\ stance' = [stance EXCEPT ![c] = "no leader"]
    /\ knows' = IF Guard("a new leader knows the clusters that were met") THEN knows ELSE [knows EXCEPT ![c] = {}]
    /\ deposed' =
        IF stance[c] = "yields" /\ highest[c] = 0 /\ ~Guard("a leader echoes after a quorum has confirmed it")
        THEN deposed \union {c} ELSE deposed
    /\ UNCHANGED <<bid, echoes, revision, claim, highest, harm>>

-----------------------------------------------------------------------------
(* Echoes. *)

\* The tokens that some node of c may report in an echo now.  A node that is cut off or behind is one that
\* has seen no claim.
Reports(c) ==
    LET If(condition, token) == IF condition THEN {token} ELSE {}
        byLeader == stance[c] = "yields" /\ (Guard("a leader echoes when its leases have run out") => ~HasLease(c))
        byOthers == stance[c] = "no leader" /\ (Guard("a cluster without a leader waits for its leases") => ~HasLease(c))
    IN UNION {
        If(byLeader \/ byOthers, highest[c]),
        If(c \in deposed, 0),
        If(stance[c] # "no leader" /\ ~Guard("a node echoes without a leader only if its cluster has none"), 0),
        If(byOthers /\ ~Guard("a node that echoes without a leader knows the highest token"), 0)}

\* c may also echo an earlier bid, if that is the last it heard.  Such an echo never counts, and is left out.
Echo(c, d) ==
    /\ d \in knows[c]
    /\ \E token \in Reports(c) : echoes' = echoes \union {[from |-> c, to |-> d, bid |-> bid[d], token |-> token]}
    /\ UNCHANGED <<knows, stance, bid, revision, claim, highest, deposed, harm>>

Counts(echo) == Guard("the echo names the current bid") => echo.bid = bid[echo.to]

\* What c may take for the highest token of d.
Heard(c, d) ==
    {echo.token : echo \in {e \in echoes : e.from = d /\ e.to = c /\ Counts(e)}}
        \union IF Guard("a claim waits for an echo") THEN {} ELSE {highest[d]}

\* With an echo of every known cluster, the leader raises its revision and gives up a claim with a lower token.
\* That one never begins, and if it is held, no other begins before it has run out.
TakePrecedence(c) ==
    /\ stance[c] = "bids" /\ knows[c] # {}
    /\ \E heard \in [knows[c] -> 0..MaxToken] :
        LET token == Max({heard[d] : d \in knows[c]}) IN
        /\ \A d \in knows[c] : heard[d] \in Heard(c, d)
        /\ revision' = [revision EXCEPT ![c] = IF Guard("the revision is raised") THEN Max({@, token}) ELSE @]
        /\ claim' = [claim EXCEPT ![c] =
            IF @.state = "written" /\ @.token <= token /\ Guard("a claim with a lower token runs out") THEN NoClaim ELSE @]
    /\ stance' = [stance EXCEPT ![c] = "grants"]
    /\ UNCHANGED <<knows, bid, echoes, highest, deposed, harm>>

-----------------------------------------------------------------------------
(* Claims. *)

MayBegin(c) ==
    \/ stance[c] = "grants"
    \/ stance[c] = "bids" /\ knows[c] = {}
    \/ stance[c] = "yields" /\ ~Guard("a leader that yields grants nothing")

Write(c) ==
    /\ Bids(c) \/ MayBegin(c)
    /\ ~HasLease(c) /\ revision[c] < MaxToken
    /\ revision' = [revision EXCEPT ![c] = @ + 1]
    /\ claim' = [claim EXCEPT ![c] = [state |-> "written", token |-> revision[c] + 1]]
    /\ UNCHANGED <<knows, stance, bid, echoes, highest, deposed, harm>>

\* Nothing is promised about a cluster that c does not know of.
Hold(c) ==
    /\ claim' = [claim EXCEPT ![c].state = "held"]
    /\ highest' = [highest EXCEPT ![c] = Max({@, claim[c].token})]
    /\ harm' = harm
        \union {"overlap" : d \in {d \in knows[c] : claim[d].state = "held"}}
        \union {"token" : d \in {d \in knows[c] \union {c} : claim[c].state = "written" /\ highest[d] >= claim[c].token}}
    /\ UNCHANGED <<knows, stance, bid, echoes, revision, deposed>>

Begin(c) == claim[c].state = "written" /\ MayBegin(c) /\ Hold(c)

RunOut(c) ==
    /\ HasLease(c)
    /\ claim' = [claim EXCEPT ![c] =
        IF @.state = "held" /\ ~Guard("a claim that has run out is not resumed") THEN [@ EXCEPT !.state = "lapsed"] ELSE NoClaim]
    /\ UNCHANGED <<knows, stance, bid, echoes, revision, highest, deposed, harm>>

\* A new leader gives every lease in its log its whole time again, and one that bids renews without an echo.
Resume(c) == claim[c].state = "lapsed" /\ Bids(c) /\ Hold(c)

Next ==
    \/ \E c \in Cluster :
        \/ Bid(c) \/ Yield(c) \/ LoseLeader(c) \/ TakePrecedence(c)
        \/ Write(c) \/ Begin(c) \/ RunOut(c) \/ Resume(c)
    \/ \E c, d \in Cluster : Meet(c, d) \/ Echo(c, d)
Spec == Init /\ [][Next]_vars

\* Bids are only compared, and an echo that does not count never will.  So states that differ only in those
\* are the same, and there may be any number of bids.  A cluster that does not bid has no use for echoes.
View ==
    LET live == {<<e.from, e.to, e.token>> : e \in {e \in echoes :
                    Counts(e) /\ (Bids(e.to) \/ ~Guard("the echo names the current bid"))}}
    IN <<knows, stance, live, revision, claim, highest, deposed, harm>>

-----------------------------------------------------------------------------
(* What must hold. *)

\* No claim begins while a claim of a known cluster is held.
ClaimsBeginAlone == "overlap" \notin harm

\* A claim begins with a token above all that its own cluster and the known ones have given out.
TokensRise == "token" \notin harm
=============================================================================
