"""The files of TPC-C beside this one, with the sizes that they need."""

import dataclasses

from harness import ROOT
from harness.processes import run

FILES = ROOT / "bench/tpcc"
# Each table, and its column that names a warehouse.
TABLES = {
    "warehouse": "w_id",
    "district": "d_w_id",
    "customer": "c_w_id",
    "history": "h_w_id",
    "orders": "o_w_id",
    "new_order": "no_w_id",
    "order_line": "ol_w_id",
    "item": None,
    "stock": "s_w_id",
}
MIX = [
    "new_order@4455",
    "unused_item@45",
    "payment@4300",
    "order_status@400",
    "delivery@400",
    "stock_level@400",
]


@dataclasses.dataclass
class Tpcc:
    warehouses: int
    items: int
    customers: int  # Of a district.

    def sizes(self) -> dict[str, int]:
        derived = {
            "names": min(self.customers // 3, 1000),
            "delivered": self.customers * 7 // 10,
        }
        return {**dataclasses.asdict(self), **derived}

    def shell(self, function: str, *arguments: str) -> str:
        variables = [f"{name.upper()}={value}" for name, value in self.sizes().items()]
        script = f'. "$0" && {function}'
        return run(
            "env",
            *variables,
            "bash",
            "-c",
            script,
            FILES / "transactions.sh",
            *arguments,
        )

    def file(self, name: str) -> list[str]:
        """The arguments with which psql runs a file."""
        variables = {**self.sizes(), "last_name": self.shell("last_name name")}
        return [
            *(f"-v{name}={value}" for name, value in variables.items()),
            f"-f{FILES / name}",
        ]

    def write_scripts(self, directory: str, level: str) -> None:
        """Writes pgbench's scripts, with the names that MIX has."""
        self.shell('cd "$1" && write_scripts "$2"', directory, level)
