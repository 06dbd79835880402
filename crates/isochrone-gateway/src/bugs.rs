//! This crate's part of the bug bank ([`isochrone_base::bank`]).

isochrone_base::bugs! {
    "sequence-lease-does-not-end" [SIM61] "the owner of a sequence hands out values after its lease";
    "deposed-owner-keeps-its-block" [SIM60 SIM61]
        "a sequence's owner goes on in its old block after another has drawn";
    "advisory-grant-not-copied" [ADL1] "only the primary manager knows of an advisory lock";
    "advisory-refusal-not-confirmed" [ADL4] "a deposed manager refuses an advisory lock that is free";
    "advisory-table-not-sealed" [ADL1] "deposed managers go on granting advisory locks";
    "advisory-table-installed-again" [ADL1] "a repeated offer resets a table of advisory locks";
    "any-advisory-table-serves" [ADL1] "a table from a repeated offer stands in for one that was lost";
    "late-advisory-request-applied" [ADL1] "a repeated release frees an advisory lock that was taken again";
    "advisory-clock-ignored" [ADL9] "the next holder of an advisory lock has an earlier clock";
    "advisory-lease-not-awaited" [ADL1] "an advisory lock is taken from a gateway whose lease runs";
    "advisory-locks-not-reclaimed" [ADL1] "advisory locks are lost with both of their managers";
    "reclaimed-generation-grants" [ADL1] "a gateway uses the old managers after it has reported its locks";
    "reclaimed-generation-stays-open" [ADL1] "a gateway that starts during a reclaim uses the old managers";
    "advisory-rows-not-adopted" [ADL1] "advisory locks are lost when an upgrade is finished";
    "advisory-table-not-repaired" [SIM90] "advisory locks wait for a lease after a rolling restart";
    "replaced-manager-is-awaited" [SIM91] "a request for an advisory lock waits for a manager that is replaced already";
    "outdated-managers-stay-known" [SIM91] "a request waits for a slow manager that another gateway has replaced";
    "cut-off-gateway-manages-locks" [SIM93] "a gateway that has just been cut off makes itself the manager of advisory locks";
    "slow-advisory-manager-stays" [SIM93] "a slow gateway goes on managing advisory locks";
    "advisory-managers-stay-abroad" [ADL13] "the managers of advisory locks do not follow their database's home";
    "near-holder-is-looked-up-abroad" [ADL13] "a refused advisory lock reads the meta range for a holder in its own region";
    "lone-manager-is-forgotten" [ADL1] "the locks of a lone manager that does not answer count as free";
    "moving-queue-counts-as-placed" [SIM94] "a commit stores a pinned key beside notifications that are still abroad";
    "zone-claims-free-counters" [PL12] "a new sequence begins in the shard of another region";
    "shared-queue-not-fenced" [NF5] "a notification enters the shared queue after its listeners have left that";
    "shared-queue-left-early" [NF5] "a listener leaves the shared queue without a last read";
    "temporary-oid-given-twice" [TM2] "a gateway gives out a temporary oid that is still in use";
    "wait-graph-lacks-rows" [SIM70] "a deadlock of row and table locks is not found";
    "concurrent-index-queues" [SIM70] "writers queue behind CREATE INDEX CONCURRENTLY";
    "published-ddl-not-read" [SIM71] "a gateway keeps its catalog when it is told of a change";
    "catalog-skips-a-change" [CAT6] "a gateway applies recent changes of the catalog without an earlier one";
    "catalog-outlives-recovery" [CAT2] "a gateway keeps a schema change that recovery has taken back";
    "new-labels-not-told" [SIM71] "a gateway meets an enum label before it has heard of it";
    "zones-not-told" [SIM71] "other gateways learn of a new zone only seconds after its statement has returned";
    "writes-do-not-wait-for-their-place" [SIM94]
        "a new pinned table is written wherever its keys happen to lie";
    "new-storage-is-not-declared" [SIM94] "a rewrite writes pinned rows before the catalog has their keys";
    "dropped-storage-loses-its-zone" [SIM94]
        "the pinned partitions of a truncated table are moved like any keys";
    "copy-forgets-its-zones" [SIM94] "the copy of a pinned database is not pinned";
    "regions-leave-no-zone" [SIM94] "nodes take a policy without the localities of tables for complete";
    "slot-ignores-open-writers" [SIM45] "a slot begins before a transaction that has no journal";
    "new-gateway-keeps-no-journal" [SIM45] "a gateway that starts does not look for slots";
    "slot-begins-during-a-leap" [SIM45] "a slot's journals begin only after a leap of the clock";
    "journal-ignores-zones" [SIM94] "the journal of a pinned table lies in the zone of its database";
    "journal-precedes-its-zone" [SIM94] "rows are journaled before the locality of their table is committed";
    "moved-row-is-one-entry" [SIM94] "the journal of a row's new partition gets its old values";
    "departure-names-a-pinned-key" [SIM94] "the mark that a moved row leaves behind has its new key";
    "statistics-leave-their-zone" [SIM94] "a table's statistics are stored where its rows may not be";
    "job-keeps-a-pinned-value" [SIM94] "the record of a job keeps an error that quotes a pinned row";
    "topic-ignores-its-table" [SIM94] "a change topic does not have the zone of its table";
    "past-keeps-old-privileges" [PT1] "a dropped table is read with the privileges that it once had";
    "past-reads-a-dropped-index" [PT2] "a read of the past uses an index whose entries are cleared";
    "past-ignores-a-purge" [PT2] "a read of the past does not look whether its rows were cleared";
    "sweep-ignores-reservations" [SW1] "a sweep clears what an open transaction has loaded";
    "sweep-trusts-its-first-catalog" [SW1] "a sweep clears a table that was committed meanwhile";
    "sweep-misses-a-short-lease" [SW2] "nobody sweeps for a gateway that came and went between two polls";
    "sweep-ignores-history" [SW1] "a sweep clears a table that an earlier catalog still has";
    "drop-writes-no-intent" [SW4] "only its gateway knows which tables a commit has dropped";
    "login-with-outdated-defaults" [DS4] "a session begins with defaults that are older than the catalog";
    "seal-skipped-after-a-fence" [GW8] "DDL commits on a table that a new gateway is using";
    "skipped-oids-stay-in-blocks" [ID1] "a gateway gives out an oid that a restored object has";
    "stale-reads-never-end" [CUT1] "a gateway that is cut off serves stale reads after the grace period";
    "stale-read-outruns-its-catalog" [CUT2] "a gateway that is cut off reads rows that are newer than its catalog";
    "statistics-ask-another-region" [RGN1] "a plan for local tables waits for the meta range";
    "setval-repeated" [SIM60] "a statement that is retried sets its sequence again";
    "delayed-owner-stays" [SIM90 SIM91] "a delayed gateway keeps the sequences that it owns";
    "idle-owner-abroad-is-asked" [SQ8] "a gateway at home asks a far one whose lease has long ended";
    "busy-owner-stays-abroad" [SQ8] "a gateway abroad keeps a sequence that the home region uses too";
    "slow-idle-owner-is-asked" [SIM91] "a sequence waits for a slow gateway whose lease has long ended";
    "late-values-are-dropped" [SIM90] "a gateway asks a sequence's owner again, although the answer is on its way";
    "sequence-reads-one-by-one" [SIM90] "a new lease of a sequence takes five round trips instead of three";
    "busy-slow-owner-stays" [SIM93] "a slow gateway keeps a sequence while its own sessions use it";
    "slow-user-gets-the-sequence" [SIM93] "a sequence is handed to a slow gateway that asks often";
}
