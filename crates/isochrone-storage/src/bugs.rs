//! This crate's part of the bug bank ([`isochrone_base::bank`]).

isochrone_base::bugs! {
    "dead-span-not-cut" [DD3] "scans still skip a deleted range after a row was written into it";
    "dead-span-hides-the-past" [DD3] "a scan skips rows that were deleted after its snapshot";
    "round-stays-open" [TH9] "a compaction is chosen after another has changed the levels";
    "point-read-ignores-ranges" [RG1] "a read by key finds a row of a deleted range";
    "rewritten-range-not-marked" [RG2] "a range still counts as empty after a key was put into it";
    "purge-before-the-flush" [RG3] "rows leave the files before their deletion is durable";
    "range-tombstone-removed-early" [RG4] "a range tombstone goes while it still hides rows";
    "ingestion-skips-the-flush" [IG1] "files are ingested before earlier batches are durable";
    "ingestion-ignores-tombstones" [IG2] "rows are ingested into a range that counts as empty";
    "table-removed-before-the-flush" [DT1] "a table goes while it has the only durable copy of a row";
    "table-hidden-by-its-memtable" [DT1] "a new table looks dead until its flush has ended";
    "table-removed-with-others" [DT2] "a newer table goes with the one whose range it lies in";
    "value-file-removed-before-the-flush" [VF2] "a value file goes while durable rows refer to it";
    "relocation-overwrites" [VF3] "a value that leaves its file takes the place of a newer one";
}
