//! This crate's part of the bug bank ([`isochrone_base::bank`]).

isochrone_base::bugs! {
    "point-read-ignores-ranges" [LS1] "a read by key finds a row of a deleted range";
    "rewritten-range-not-marked" [LS1] "a range still counts as empty after a key was put into it";
    "purge-before-the-flush" [LS1] "rows leave the files before their deletion is durable";
    "range-tombstone-removed-early" [LS1] "a range tombstone goes while it still hides rows";
    "ingestion-skips-the-flush" [LS1] "files are ingested before earlier batches are durable";
    "ingestion-ignores-tombstones" [LS1] "rows are ingested into a range that counts as empty";
    "value-file-removed-before-the-flush" [LS1] "a value file goes while durable rows refer to it";
    "table-not-synced" [LS1] "the manifest names a table whose bytes are not durable";
    "table-name-not-synced" [LS1] "the manifest names a table whose name is not durable";
    "opening-trusts-the-page-cache" [LS1] "files are removed on the word of a manifest that is not durable";
    "deletion-dropped-early" [LS1] "a merge drops a deletion although an older table has its key";
    "move-passes-older-rows" [LS1] "a table moves below an older one with the same keys";
    "merged-rows-count-as-newest" [LS1] "a merge within level 0 puts its tables above later flushes";
    "load-lies-under-older-rows" [LS1] "a load stays whole although the memtable has older rows in its range";
    "deletion-misses-a-load" [LS1] "a flush drops the deletion of a row that was loaded into the same memtable";
    "loads-share-a-stamp" [LS1] "all loads of a table get the stamp of the last one";
    "rows-expire-before-the-flush" [LS1] "a threshold counts before the batches that allow it are durable";
    "expired-table-hides-nothing" [LS1] "an expired table is dropped although it lies above older rows";
    "skipped-rows-hide-nothing" [LS1] "a scan skips dead blocks that lie above older rows";
}
