"""Checks the Kubernetes manifests, the compose file and the Prometheus files without a container engine.

    cargo build --release && sudo python3 -m harness.compat.deployment

A real kube-apiserver must accept the manifests, and docker-compose must read its file. The commands and the
environment that they give back then run as processes, each in a network namespace of its own, as the image's
user and with read-only secrets. A real Prometheus scrapes the second cluster while its nodes fail.
Clients of Kafka and etcd use both clusters at the addresses that the nodes advertise.
Needs iproute2, psql, curl, openssl, socat, kcat, etcd, etcdctl, kube-apiserver, kubectl, docker-compose and
prometheus. Nothing leaves the namespaces.
"""

import argparse
import contextlib
import dataclasses
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

from harness import ROOT
from harness.checks import Failure, check, require, within
from harness.namespaces import HUB, add_hosts, isolate
from harness.nodes import BINARY
from harness.processes import Process, attempt, directory, run, show

PACKAGING = ROOT / "packaging"
USER = 65532
PASSWORD = "first password"
WAIT_SECONDS_MAX = 150


def until(what: str, holds: Callable[[], object]) -> None:
    check(what, within(WAIT_SECONDS_MAX, holds, pause=0.5))


def make_network() -> None:
    """Three hosts on a bridge, under the names that both deployments give them."""
    add_hosts(3)
    hosts = "127.0.0.1 localhost\n"
    for n in 1, 2, 3:
        pod = f"isochrone-{n - 1}.isochrone-nodes"
        hosts += f"192.0.2.{n} node{n} {pod} {pod}.default.svc\n"
    Path("hosts").write_text(hosts + "192.0.2.2 isochrone.default.svc\n")
    run("mount", "--bind", "hosts", "/etc/hosts")


def volume(name: str, read_only: bool = False) -> Path:
    """The directory of this name, which belongs to the image's user, or a read-only mount of it."""
    path = Path(name).resolve()
    path.mkdir(exist_ok=True)
    run("chown", "-R", f"{USER}:{USER}", path)
    if not read_only:
        return path
    view = tempfile.mkdtemp(dir=path.parent)
    run("mount", "--bind", "-o", "ro", path, view)
    return Path(view)


@dataclasses.dataclass
class Container:
    host: int
    arguments: list[str]
    environment: dict[str, str]
    mounts: dict[str, Path]

    def command(self) -> list[str]:
        def outside(value: str) -> str:
            inside = next((path for path in self.mounts if f"{value}/".startswith(f"{path}/")), None)
            return f"{self.mounts[inside]}{value.removeprefix(inside)}" if inside else value

        place = ["ip", "netns", "exec", f"n{self.host}"]
        user = ["setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups"]
        variables = [f"{name}={outside(value)}" for name, value in self.environment.items()]
        return [*place, *user, "env", "-i", *variables, "./isochrone", *map(outside, self.arguments)]


def accepted_objects() -> dict[tuple[str, str], Any]:
    """Their specifications by kind and name, as the API server has stored them.

    The pods must meet the restricted Pod Security Standard.
    """
    run("openssl", "genrsa", "-out", "accounts.key", "2048")
    Path("tokens.csv").write_text("token,admin,1,system:masters\n")
    server = f"""kube-apiserver --etcd-servers=http://127.0.0.1:2379 --cert-dir=api --bind-address=127.0.0.1
        --advertise-address={HUB} --service-cluster-ip-range=198.51.100.0/24 --token-auth-file=tokens.csv
        --service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key
        --service-account-issuer=https://localhost"""
    kubectl = ["kubectl", "--cache-dir=cache", "--server=https://127.0.0.1:6443", "--token=token"]
    kubectl += ["--insecure-skip-tls-verify"]
    with Process("etcd", ["etcd", "--unsafe-no-fsync"]), Process("kube-apiserver", server.split()):
        until("kube-apiserver starts", lambda: attempt(*kubectl, "get", "namespace", "default"))
        run(*kubectl, "label", "namespace", "default", "pod-security.kubernetes.io/warn=restricted")
        run(
            *kubectl,
            "apply",
            "--warnings-as-errors",
            "--validate=strict",
            "-f",
            PACKAGING / "kubernetes.yaml",
        )
        print("ok    it accepts the manifests")
        items = json.loads(run(*kubectl, "get", "statefulsets,services", "-o", "json"))["items"]
        return {(each["kind"], each["metadata"]["name"]): each["spec"] for each in items}


def pods(spec: Any) -> Iterator[Container]:
    run("./isochrone", "cert", "authority", "isochrone-authority")
    (volume("isochrone-root") / "password").write_text(PASSWORD + "\n")
    secrets = {each["name"]: each["secret"]["secretName"] for each in spec["template"]["spec"]["volumes"]}
    (container,) = spec["template"]["spec"]["containers"]
    for n in range(spec["replicas"]):
        fields = {"metadata.name": f"isochrone-{n}", "metadata.namespace": "default"}
        # The last pod's machine has no zone.
        fields["metadata.labels['topology.kubernetes.io/zone']"] = ("a", "b", "")[n]
        environment: dict[str, str] = {}
        for each in container["env"]:
            value = each.get("value") or fields[each["valueFrom"]["fieldRef"]["fieldPath"]]
            for name, known in environment.items():
                value = value.replace(f"$({name})", known)
            environment[each["name"]] = value
        mounts = {
            each["mountPath"]: volume(secrets.get(each["name"], f"pod{n}"), each.get("readOnly", False))
            for each in container["volumeMounts"]
        }
        yield Container(n + 1, container["args"], environment, mounts)


def service(host: int, config: Any) -> Container:
    mounts = {
        each["target"]: volume(each["source"], each.get("read_only", False)) for each in config["volumes"]
    }
    return Container(host, config["command"], config.get("environment", {}), mounts)


def get(url: str, *options: str) -> str | None:
    return attempt("curl", "-sf", "--noproxy", "*", "-m", "10", *options, url)


def sql(host: str, authority: str, statement: str) -> str | None:
    login = f"host={host} port=5433 user=root dbname=isochrone password='{PASSWORD}'"
    return attempt(
        "psql", "-XAt", f"{login} sslmode=verify-full sslrootcert={authority}/ca.crt", "-c", statement
    )


def kcat(address: str, authority: str, password: str | None = PASSWORD) -> list[str]:
    settings = [f"ssl.ca.location={authority}/ca.crt", "ssl.endpoint.identification.algorithm=https"]
    if password:
        settings += ["security.protocol=SASL_SSL", "sasl.mechanism=SCRAM-SHA-256"]
        settings += ["sasl.username=root", f"sasl.password={password}"]
    else:
        settings += ["security.protocol=SSL"]
    return ["kcat", "-b", address, *(f"-X{each}" for each in settings)]


def etcdctl(address: str, authority: str, password: str | None = PASSWORD) -> list[str]:
    login = [f"--user=root:{password}"] if password else []
    return ["etcdctl", f"--endpoints=https://{address}", f"--cacert={authority}/ca.crt", *login]


def check_refusals(who: str, kafka: str, etcd: str, authority: str, place: Sequence[str] = ()) -> None:
    """Each client must reach its port and fail there, while one with the password gets in."""
    for command in [*kcat(kafka, authority), "-L"], [*etcdctl(etcd, authority), "get", "colour"]:
        run(*place, *command)
    commands = [["kcat", "-b", kafka, "-L", "-m2"], ["etcdctl", f"--endpoints={etcd}", "get", "colour"]]
    for password in None, "wrong":
        commands += [[*kcat(kafka, authority, password), "-L", "-m2"]]
        commands += [[*etcdctl(etcd, authority, password), "get", "colour"]]
    for command in commands:
        done = subprocess.run([*place, *command], capture_output=True, check=False, timeout=60)
        require(f"{who} is let in", done.returncode, command)
    print(f"ok    {who} needs a login at the ports of Kafka and etcd")


def check_clients(kafka: str, etcd: str, authority: str, nodes: dict[str, list[str]]) -> None:
    """Clients begin at `kafka` and `etcd`, and must be sent on to the addresses in `nodes`."""

    def brokers() -> list[str]:
        answer = attempt(*kcat(kafka, authority), "-LJ")
        return sorted(each["name"] for each in json.loads(answer)["brokers"]) if answer else []

    def members() -> list[str]:
        answer = attempt(*etcdctl(etcd, authority), "member", "list", "--write-out=json")
        listed = json.loads(answer)["members"] if answer else []
        return sorted(url for each in listed for url in each["clientURLs"])

    until("Kafka's metadata names all nodes", lambda: brokers() == nodes["kafka"])
    for address in nodes["kafka"]:
        run(*kcat(address, authority), "-P", "-t", "events", input=address, timeout=60)
    records = run(*kcat(kafka, authority), "-G", "readers", "-o", "beginning", "-e", "events", timeout=60)
    check("a group reads what was produced through each", records.split() == nodes["kafka"], records)
    until("etcd's member list names all nodes", lambda: members() == [f"https://{a}" for a in nodes["etcd"]])
    run(*etcdctl(etcd, authority), "put", "colour", "blue")
    values = [run(*etcdctl(each, authority), "get", "colour", "--print-value-only") for each in nodes["etcd"]]
    check("each member has a key that was put", values == ["blue"] * 3, values)
    check_refusals("a client", kafka, etcd, authority)


def check_loopback(pod: Container) -> None:
    """A sidecar shares the pod's addresses, but not its environment and its files."""
    tool = dataclasses.replace(pod, arguments=["node", "ls", "--cluster", "127.0.0.1:7433"])
    until("a tool in the pod is let in", lambda: attempt(*tool.command()))
    sidecar = ["ip", "netns", "exec", f"n{pod.host}"]
    for command in (
        dataclasses.replace(tool, environment={}).command(),
        [*sidecar, "psql", "-Xw", "host=127.0.0.1 port=5433 user=app dbname=isochrone", "-c", "SELECT"],
        [*sidecar, "curl", "-sf", "--noproxy", "*", "http://127.0.0.1:8433/metrics"],
    ):
        if attempt(*command) is not None:
            sys.exit(f"FAIL  a sidecar is trusted: {command}")
    print("ok    a sidecar is not")
    check_refusals("a sidecar", "localhost:9092", "localhost:2379", "isochrone-authority", sidecar)


def check_services(objects: dict[tuple[str, str], Any]) -> None:
    """There is no kube-proxy here, so a service's port must be that of the pods."""
    ports = {}
    for name in "isochrone", "isochrone-nodes":
        listed = objects["Service", name]["ports"]
        require(f"{name} maps ports", all(each["port"] == each["targetPort"] for each in listed), listed)
        ports[name] = {each["name"]: each["port"] for each in listed}
    kafka, etcd = (f"isochrone.default.svc:{ports['isochrone'][kind]}" for kind in ("kafka", "etcd"))
    hosts = [f"isochrone-{n}.isochrone-nodes.default.svc" for n in range(3)]
    nodes = {kind: [f"{host}:{port}" for host in hosts] for kind, port in ports["isochrone-nodes"].items()}
    check_clients(kafka, etcd, "isochrone-authority", nodes)


def check_kubernetes() -> None:
    objects = accepted_objects()
    spec = objects["StatefulSet", "isochrone"]
    (container,) = spec["template"]["spec"]["containers"]
    probes = [container[kind]["httpGet"]["path"] for kind in ("livenessProbe", "readinessProbe")]
    containers = list(pods(spec))

    def are_ready() -> bool:
        return all(get(f"http://192.0.2.{n}:8433{path}") == "ok" for n in (1, 2, 3) for path in probes)

    def ask(statement: str) -> str | None:
        return sql("isochrone.default.svc", "isochrone-authority", statement)

    with contextlib.ExitStack() as stack:
        nodes = [stack.enter_context(Process(f"pod{each.host}", each.command())) for each in containers]
        until("the pods form a cluster, and their probes pass", are_ready)
        until("root logs in under the service's name", lambda: ask("CREATE TABLE t AS SELECT 7"))
        zones = "SELECT string_agg(locality, ' ' ORDER BY locality) FROM isochrone.nodes WHERE locality <> ''"
        until("the nodes have their pods' zones", lambda: ask(zones) == "zone=a zone=b")
        until("a role without a password is created", lambda: ask("CREATE USER app"))
        check_services(objects)
        check_loopback(containers[0])
        for node, each in reversed(list(zip(nodes, containers))):
            node.terminate()
            if node.wait(spec["template"]["spec"]["terminationGracePeriodSeconds"]):
                sys.exit(f"FAIL  pod {each.host} has not drained")
            stack.enter_context(Process(f"pod{each.host}", each.command()))
            until(f"pod {each.host} drains, and is ready again", are_ready)
        until("the row is still there", lambda: ask("TABLE t") == "7")


def query(expression: str) -> list[Any]:
    answer = get("http://127.0.0.1:9090/api/v1/query", "--data-urlencode", f"query={expression}")
    return json.loads(answer)["data"]["result"] if answer else []


def alerts(state: str) -> set[str]:
    """Those about nodes and shards. The others depend on the machine."""
    series = query(f'ALERTS{{alertname=~"Isochrone(Node|Shards).*", alertstate=~"{state}"}}')
    return {each["metric"]["alertname"].removeprefix("Isochrone") for each in series}


def check_monitoring(nodes: list[Process]) -> None:
    shutil.copytree(PACKAGING / "monitoring", "monitoring")
    shutil.copy("authority/ca.crt", "monitoring")
    Path("monitoring/token").write_text(
        run("./isochrone", "cert", "monitor", "test", "--certs", "node1/certs")
    )
    panels = json.loads(Path("monitoring/dashboard.json").read_text())["panels"]
    graphs = [target["expr"].replace("$job", "isochrone") for panel in panels for target in panel["targets"]]
    backup = f"BACKUP INTO '{volume('backups')}'"
    for statement in "SELECT pg_create_logical_replication_slot('s', 'pgoutput')", backup, "SELECT 1 / 0":
        sql("node1", "authority", statement)
    server = "prometheus --config.file=monitoring/prometheus.yml --storage.tsdb.path=series"
    with Process("prometheus", [*server.split(), "--web.listen-address=127.0.0.1:9090"]):
        until("Prometheus scrapes all nodes", lambda: len(query("up == 1")) == 3)
        until("each query of the dashboard has data", lambda: all(map(query, graphs)))
        until("no alert is raised", lambda: not alerts(".*"))
        nodes[2].kill()
        raised = {"NodeDead", "NodeNotServing", "ShardsUnderReplicated"}
        until("a dead node raises its alerts", lambda: alerts(".*") == raised)
        nodes[1].kill()
        until("a lost majority fires its own", lambda: "ShardsUnavailable" in alerts("firing"))


def check_published_ports(services: Any) -> None:
    """socat stands in for Docker's proxy. The nodes see its connections come from the bridge."""
    published: dict[int, list[str]] = {9092: [], 2379: []}
    with contextlib.ExitStack() as stack:
        for name in "node1", "node2", "node3":
            for port in (each for each in services[name]["ports"] if each["target"] in published):
                published[port["target"]].append(f"{port['host_ip']}:{port['published']}")
                listen = f"TCP-LISTEN:{port['published']},bind={port['host_ip']},fork,reuseaddr"
                command = ["socat", listen, f"TCP:{name}:{port['target']}"]
                stack.enter_context(Process("socat", command, process_group=0))
        nodes = {"kafka": published[9092], "etcd": published[2379]}
        check_clients("127.0.0.1:9092", "127.0.0.1:2379", "authority", nodes)


def check_compose() -> None:
    os.environ["ISOCHRONE_INITIAL_PASSWORD"] = PASSWORD
    config = json.loads(run("docker-compose", "-f", PACKAGING / "compose.yaml", "config", "--format", "json"))
    for _at_each_start in range(2):
        run(*service(1, config["services"]["authority"]).command())
    with contextlib.ExitStack() as stack:
        containers = [service(n, config["services"][f"node{n}"]) for n in (1, 2, 3)]
        nodes = [stack.enter_context(Process(f"node{each.host}", each.command())) for each in containers]
        live = "SELECT count(*) FROM isochrone.nodes WHERE live"
        until("the compose file forms a cluster", lambda: sql("node3", "authority", live) == "3")
        check_published_ports(config["services"])
        check_monitoring(nodes)


@contextlib.contextmanager
def workspace(usage: str | None) -> Iterator[None]:
    """Isolates the script, in a directory with the binary."""
    parser = argparse.ArgumentParser(description=usage, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", type=Path, default=BINARY)
    binary = parser.parse_args().binary.resolve()
    isolate()
    with directory() as work, contextlib.chdir(work):
        shutil.copy(binary, "isochrone")
        try:
            yield
        except Failure as error:
            show(work.glob("*.log"))
            sys.exit(f"FAIL  {error}")
        finally:
            for mount in run("findmnt", "-lno", "TARGET").splitlines():
                if Path(mount).parent == work:
                    run("umount", mount)


def main() -> None:
    with workspace(__doc__):
        make_network()
        check_kubernetes()
        check_compose()


if __name__ == "__main__":
    main()
