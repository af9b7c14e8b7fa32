------------------------------- MODULE Images -------------------------------
(***************************************************************************)
(* A node's disk is replaced by an earlier copy of itself.                 *)
(*                                                                         *)
(* The node has then forgotten votes and entries, and Raft's promises are  *)
(* void.  The founder's image from when it was the sole voter even elects  *)
(* itself alone, in terms that the cluster has used too.  So equal index   *)
(* and term can hold different entries.  What remains is that the other    *)
(* nodes keep what they have committed, and do not mix two histories.      *)
(*                                                                         *)
(* An election is one step, and everything but the commit index is on disk *)
(* at once.  A follower reads its leader's log, one entry at a time.       *)
(* Nodes that were called forked go on talking here, so safety does not    *)
(* depend on their ignoring each other.  Checksums do not collide.         *)
(***************************************************************************)
EXTENDS Naturals, Sequences, FiniteSets

CONSTANTS
    Node,      \* Numbers.  1 is the founder.
    Copied,    \* Whose disk may be replaced; it happens once.
    Leaders,   \* Who campaigns: a bound of the model, like the next two.
    MaxTerm,
    MaxLog,
    Without    \* The guards that are taken away: see Guard.

VARIABLES
    term,      \* [Node -> its term]
    leads,     \* Who leads, in its own term.
    log,       \* [Node -> its entries: [term, kind]]
    commit,    \* [Node -> its commit index in memory]
    stored,    \* [Node -> the entries that it knew to be committed when it last wrote to its log]
    checked,   \* [Node -> the leaders that have answered that they hold its committed entry]
    restored,  \* A disk was replaced.
    harm       \* What has gone wrong.
vars == <<term, leads, log, commit, stored, checked, restored, harm>>

Guard(guard) == guard \notin Without
Guards == {
    "the commit index is stored",
    "the question compares the checksum",
    "only a leader of at least the asker's term judges",
    "an append compares checksums",
    "a checksum covers all entries before it",
    "a leader keeps the checksums of compacted entries",
    "an answer lapses when the node follows another leader"}
ASSUME Without \subseteq Guards

Min(a, b) == IF a < b THEN a ELSE b
Max(a, b) == IF a > b THEN a ELSE b
Prefix(entries, i) == SubSeq(entries, 1, i)
IsPrefix(a, b) == Len(a) <= Len(b) /\ a = Prefix(b, Len(a))
LastTerm(n) == IF log[n] = <<>> THEN 1 ELSE log[n][Len(log[n])].term

\* What the founder wrote alone in term 1 is in every log and every image, and is left out.  The first
\* entry here gives all nodes a vote.
Grown == <<[term |-> 1, kind |-> "voters"]>>
Voters(n) == IF IsPrefix(Grown, log[n]) THEN Node ELSE {1}
Quorums(n) == {set \in SUBSET Voters(n) : n \in set /\ Cardinality(set) = Cardinality(Voters(n)) \div 2 + 1}

Checksum(n, i) == IF Guard("a checksum covers all entries before it") THEN Prefix(log[n], i) ELSE <<log[n][i]>>

\* n and m take their entries at i for the same.
Agree(n, m, i, byChecksum) ==
    \/ i = 0
    \/ /\ i > 0 /\ i <= Len(log[n]) /\ i <= Len(log[m]) /\ log[n][i].term = log[m][i].term
       /\ byChecksum => Checksum(n, i) = Checksum(m, i)
Fits(n, m, i) == Agree(n, m, i, FALSE)

\* Raft would take the two logs for equal up to i, and their checksums differ.
Diverged(n, m, i) == Fits(n, m, i) /\ ~Agree(n, m, i, Guard("an append compares checksums"))

Init ==
    /\ term = [n \in Node |-> 1] /\ leads = {}
    /\ log = [n \in Node |-> Grown]
    /\ commit = [n \in Node |-> 1] /\ stored = [n \in Node |-> Grown]
    /\ checked = [n \in Node |-> {}]
    /\ restored = FALSE /\ harm = {}

\* A write to the log takes the commit index with it.
Store(n, entries, index) ==
    /\ log' = [log EXCEPT ![n] = entries]
    /\ stored' = [stored EXCEPT ![n] = IF entries # log[n] /\ index > Len(@) THEN Prefix(entries, index) ELSE @]

\* An answer is about one leader in one term.  These nodes' answers and leaderships are over.
Forget(nodes) == [n \in Node |-> IF n \in nodes THEN {} ELSE checked[n] \ nodes]

-----------------------------------------------------------------------------
(* Leading. *)

\* The entry that opens a term has no content.  A term may be skipped, as after a campaign that failed.
Elect(n) ==
    /\ n \in Leaders /\ Len(log[n]) < MaxLog
    /\ \E new \in (term[n] + 1)..MaxTerm, quorum \in Quorums(n) :
        /\ \A m \in quorum :
            /\ term[m] < new
            /\ LastTerm(m) < LastTerm(n) \/ (LastTerm(m) = LastTerm(n) /\ Len(log[m]) <= Len(log[n]))
        /\ term' = [m \in Node |-> IF m \in quorum THEN new ELSE term[m]]
        /\ leads' = (leads \ quorum) \union {n}
        /\ checked' = [m \in Node |-> IF m = n THEN {} ELSE {l \in checked[m] \ quorum : term[l] >= term'[m]}]
        /\ Store(n, Append(log[n], [term |-> new, kind |-> "opening"]), commit[n])
    /\ UNCHANGED <<commit, restored, harm>>

Write(n) ==
    /\ n \in leads /\ Len(log[n]) < MaxLog
    /\ Store(n, Append(log[n], [term |-> term[n], kind |-> "write"]), commit[n])
    /\ UNCHANGED <<term, leads, commit, checked, restored, harm>>

Commit(n) ==
    /\ n \in leads
    /\ \E i \in (commit[n] + 1)..Len(log[n]), quorum \in Quorums(n) :
        /\ log[n][i].term = term[n]
        /\ \A m \in quorum : term[m] = term[n] /\ IsPrefix(Prefix(log[n], i), log[m])
        /\ commit' = [commit EXCEPT ![n] = i]
    /\ checked' = [checked EXCEPT ![n] = {}]
    /\ UNCHANGED <<term, leads, log, stored, restored, harm>>

-----------------------------------------------------------------------------
(* Following. *)

\* n asks l whether it holds n's last committed entry.  Whatever l has committed it may have compacted.
Ask(n, l) ==
    LET holds == Agree(n, l, commit[n], Guard("the question compares the checksum"))
        cannotTell == commit[n] < commit[l] /\ ~Guard("a leader keeps the checksums of compacted entries")
    IN
    /\ l \in leads \ {n}
    /\ Guard("only a leader of at least the asker's term judges") => term[l] >= term[n]
    /\ IF holds \/ cannotTell
       THEN checked' = [checked EXCEPT ![n] = @ \union {l}] /\ UNCHANGED harm
       ELSE ~restored /\ harm' = harm \union {"false alarm"} /\ UNCHANGED checked
    /\ UNCHANGED <<term, leads, log, commit, stored, restored>>

\* n takes these entries for its log, and this commit index, from l.
Follow(n, l, entries, index) ==
    /\ l \in leads \ {n} /\ term[l] >= term[n]
    /\ term' = [term EXCEPT ![n] = term[l]]
    /\ leads' = leads \ {n}
    /\ commit' = [commit EXCEPT ![n] = index]
    /\ Store(n, entries, index)
    /\ checked' = [m \in Node |->
        IF m = n /\ Guard("an answer lapses when the node follows another leader")
        THEN checked[n] \intersect {l} ELSE checked[m] \ {n}]
    /\ harm' = harm \union
        (IF ~IsPrefix(stored[n], entries) THEN {"lost"}
         ELSE IF entries # log[n] /\ ~IsPrefix(stored[n], log[l]) THEN {"mixed"} ELSE {}) \union
        (IF index > commit[n] /\ ~IsPrefix(Prefix(entries, index), log[l]) THEN {"applied"} ELSE {})
    /\ UNCHANGED restored

\* Nothing at or below the commit index is truncated.  A node whose log has diverged keeps it, and takes nothing.
TakeEntry(n, l) ==
    /\ l \in leads \ {n}
    /\ term[l] = LastTerm(n) => l \in checked[n]
    /\ \E i \in 1..Len(log[l]) :
        LET index == Max(commit[n], Min(commit[l], i)) IN
        /\ Fits(n, l, i - 1) /\ ~Diverged(n, l, i - 1) /\ ~Diverged(n, l, i)
        /\ IF Fits(n, l, i) THEN Follow(n, l, log[n], index)
           ELSE i > commit[n] /\ Follow(n, l, Append(Prefix(log[n], i - 1), log[l][i]), index)

\* A snapshot is the entries that it stands for.
TakeSnapshot(n, l) ==
    /\ l \in checked[n]
    /\ \E i \in (commit[n] + 1)..commit[l] :
        ~Diverged(n, l, i) /\ Follow(n, l, IF Fits(n, l, i) THEN log[n] ELSE Prefix(log[l], i), i)

-----------------------------------------------------------------------------
(* Disks. *)

Restart(n) ==
    /\ leads' = leads \ {n} /\ checked' = Forget({n})
    /\ commit' = [commit EXCEPT ![n] = IF Guard("the commit index is stored") THEN Len(stored[n]) ELSE 0]
    /\ UNCHANGED <<term, log, stored, restored, harm>>

\* An earlier copy has a beginning of the log, and any term since its last entry.
Restore(n) ==
    /\ n \in Copied /\ ~restored /\ restored' = TRUE
    /\ \E length \in 0..Len(log[n]) :
        LET index == Min(length, Len(stored[n])) IN
        /\ \E old \in (IF length = 0 THEN {1} ELSE log[n][length].term..term[n]) : term' = [term EXCEPT ![n] = old]
        /\ log' = [log EXCEPT ![n] = Prefix(@, length)]
        /\ stored' = [stored EXCEPT ![n] = Prefix(@, index)]
        /\ commit' = [commit EXCEPT ![n] = index]
    /\ leads' = leads \ {n} /\ checked' = Forget({n})
    /\ UNCHANGED harm

Next ==
    \/ \E n \in Node : Elect(n) \/ Write(n) \/ Commit(n) \/ Restart(n) \/ Restore(n)
    \/ \E n, l \in Node : Ask(n, l) \/ TakeEntry(n, l) \/ TakeSnapshot(n, l)
Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* What must hold. *)

\* But for the replacement of its own disk, no node loses or changes an entry that it has stored as committed.
CommittedIsKept == "lost" \notin harm

\* No node takes entries from a leader that lacks one of those.
HistoriesStayApart == "mixed" \notin harm

\* A follower applies only entries of its leader's log, also where it held uncommitted ones with equal index and term.
NoDivergedEntryIsApplied == "applied" \notin harm

\* Without an old image no node is called forked, and no append is refused for its checksum.
NoFalseAlarm ==
    /\ "false alarm" \notin harm
    /\ restored \/ \A n, m \in Node, i \in 1..MaxLog : ~Diverged(n, m, i)
=============================================================================
