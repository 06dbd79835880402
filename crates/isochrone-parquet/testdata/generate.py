"""Writes the Parquet files of this folder, all with the same rows. It needs `pip install pyarrow duckdb`."""

import datetime
import decimal
from pathlib import Path

import duckdb  # type: ignore[import-not-found, unused-ignore]
import pyarrow as pa  # type: ignore[import-not-found, import-untyped, unused-ignore]
import pyarrow.parquet as pq  # type: ignore[import-not-found, import-untyped, unused-ignore]

HERE = Path(__file__).parent
ROWS = range(40)


def main() -> None:
    start = datetime.datetime(1969, 12, 31, 23, 59, 50, 250_000, tzinfo=datetime.UTC)
    amounts = [decimal.Decimal(n * 125 - 1000).scaleb(-2) for n in ROWS]
    table = pa.table(
        {
            "id": pa.array(ROWS, pa.int32()),
            "big": pa.array([None if n % 7 == 3 else n * -(10**15) for n in ROWS], pa.int64()),
            "flag": [n % 3 == 0 for n in ROWS],
            "ratio": [n / 4 for n in ROWS],
            "word": [None if n % 5 == 4 else f"wörd {n % 3}" for n in ROWS],
            "small": pa.array(amounts, pa.decimal128(6, 2)),
            "medium": pa.array(amounts, pa.decimal128(15, 2)),
            "large": pa.array([amount * 10**20 for amount in amounts], pa.decimal128(30, 2)),
            "day": [start.date() + datetime.timedelta(days=n) for n in ROWS],
            "at": pa.array([start + datetime.timedelta(seconds=n) for n in ROWS], pa.timestamp("ns", "UTC")),
            "list": pa.array([[None, [], [n, None, 7], [n]][n % 4] for n in ROWS], pa.list_(pa.int32())),
            "point": [{"x": n, "y": n} for n in ROWS],
        }
    )
    table = table.cast(table.schema.set(0, table.schema.field(0).with_nullable(False)))
    small = {"store_schema": False, "write_statistics": False}
    pq.write_table(table, HERE / "snappy.parquet", row_group_size=25, write_page_checksum=True)
    pq.write_table(
        table, HERE / "gzip-int96.parquet", compression="gzip", use_deprecated_int96_timestamps=True, **small
    )
    # These two are not compressed, so that a mutation reaches the decoders.
    pq.write_table(table, HERE / "dictionary.parquet", compression="none", store_decimal_as_integer=True, **small)
    encodings = {
        "id": "DELTA_BINARY_PACKED",
        "big": "DELTA_BINARY_PACKED",
        "ratio": "BYTE_STREAM_SPLIT",
        "word": "DELTA_BYTE_ARRAY",
        "medium": "BYTE_STREAM_SPLIT",
        "large": "DELTA_BYTE_ARRAY",
    }
    pq.write_table(
        table,
        HERE / "delta-v2.parquet",
        compression="none",
        use_dictionary=False,
        column_encoding=encodings,
        data_page_version="2.0",
        data_page_size=64,
        write_batch_size=16,
        **small,
    )
    options = "FORMAT parquet, COMPRESSION zstd, PARQUET_VERSION v2"
    duckdb.sql(f"COPY (FROM '{HERE}/snappy.parquet') TO '{HERE}/duckdb-zstd.parquet' ({options})")


if __name__ == "__main__":
    main()
