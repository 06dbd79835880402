"""A cluster over three regions, on one machine."""

import dataclasses

from harness.checks import until
from harness.faults import delay
from harness.nodes import Cluster
from harness.processes import run

REGIONS = ["us", "eu", "ap"]
# So many looks in a row must find all shards in place, because a new zone is noticed a little later.
LOOKS_IN_PLACE = 12


def region_of(node: int) -> str:
    return REGIONS[(node - 1) % len(REGIONS)]


@dataclasses.dataclass
class Regions(Cluster):
    """The nodes stand in the regions in turn, and reach each other through relays."""

    size: int = 3
    round_trip: float = 0  # Between two regions, in seconds. It may change at any time.

    def nodes_in(self, region: str) -> list[int]:
        return [node for node in self.founders() if region_of(node) == region]

    def command(self, node: int) -> list[str]:
        command = super().command(node)
        relays = ",".join(self.address("relay", each) for each in self.founders())
        command[command.index("--join") + 1] = relays
        locality = f"--locality=region={region_of(node)},zone={node}"
        return [*command, locality, f"--advertise={self.address('relay', node)}"]

    def form(self) -> None:
        for node in self.founders():
            self.relay(node)
        super().form()

    def relay(self, node: int) -> None:
        others = [
            each for each in self.founders() if region_of(each) != region_of(node)
        ]
        far = [self.address("relay", each).encode() for each in others]

        def one_way(greeting: bytes) -> float:
            return (
                self.round_trip / 2
                if any(address in greeting for address in far)
                else 0
            )

        delay(self.port("relay", node), self.port("cluster", node), one_way)

    def url(self, node: int) -> str:
        return (
            f"postgresql://root@{self.address('sql', node)}/isochrone?sslmode=disable"
        )

    def psql(self, node: int, *arguments: str) -> str:
        return run("psql", "-qXAt", "-vON_ERROR_STOP=1", *arguments, self.url(node))

    def sql(self, node: int, *statements: str) -> str:
        return self.psql(node, *(f"-c{statement}" for statement in statements))

    def settle(self) -> None:
        def is_in_place() -> bool:
            # A region of one node has no room for three replicas.
            moving = "SELECT count(*) FROM isochrone.placement WHERE state !~ '^(in place|no node)'"
            looks.append(self.sql(min(self.nodes), moving) == "0")
            return looks[-LOOKS_IN_PLACE:] == [True] * LOOKS_IN_PLACE

        looks: list[bool] = []
        until("all shards are in place", is_in_place, seconds=600)
