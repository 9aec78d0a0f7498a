"""`--cluster` on a real Dask scheduler, with two workers in network and mount namespaces of their own."""

import json
import os
import signal
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from netsim.__main__ import HANDLERS, main
from netsim.arguments import parse_run, parser
from tests.netsim.clusters import ADDRESS, HUB, Cluster, install_lucid
from tests.netsim.command_lines import REWARDS, SHORT_EPOCHS, without_host_metrics
from tests.system.waiting import wait_blocking

pytestmark = pytest.mark.component

BEHAVIOUR = """
import os, time
from pathlib import Path
from netsim.rewards.strategies import Strategy

class Denier(Strategy):
    def begin_epoch(self, epoch):
        while epoch and Path("hold").exists():
            Path("held").write_text(str(os.getpid()))
            time.sleep(0.2)

    def state(self, seen, *, fellow):
        return seen if fellow else None
"""
"""A run waits while its working directory has a file `hold`, and says so with its process ID in `held`."""
RUN = ("run", "mine.toml", "--behaviour", "mine.py")
IMPATIENT = {"DASK_DISTRIBUTED__COMM__TIMEOUTS__CONNECT": "1s"}


@pytest.fixture(scope="module")
def hub(tmp_path_factory):
    probe = ["unshare", "--map-root-user", "--net", "--mount", "true"]
    if (done := subprocess.run(probe, capture_output=True, text=True, check=False)).returncode:
        pytest.skip(f"network and mount namespaces are unavailable: {done.stderr.strip()}")
    with closing(Cluster(tmp_path_factory.mktemp("cluster"))) as cluster:
        (cluster.folder / "mine.toml").write_text(REWARDS)
        (cluster.folder / "mine.py").write_text(BEHAVIOUR)
        yield cluster


@pytest.fixture
def cluster(hub):
    """The cluster with the workers `one` and `two`, neither of which holds its runs."""
    for name in {*hub.workers} - {"one", "two"}:
        hub.kill_worker(name)
    for name in ("one", "two"):
        if name not in hub.workers:
            hub.start_worker(name, hub.lucid)
        for file in ("hold", "held"):
            (hub.directory_of(name) / file).unlink(missing_ok=True)
    return hub


def finish(client):
    try:
        out, err = client.communicate(timeout=400)
    finally:
        client.kill()
    assert "Traceback" not in err, err
    return client.returncode, json.loads(out.splitlines()[-1]), err


def start(cluster, *words, **options):
    return cluster.start_client(*words, "--cluster", ADDRESS, "--json", **options)


def hold(cluster, *names):
    for name in names:
        (cluster.directory_of(name) / "hold").touch()


def edit(lucid):
    with (lucid / "consensus" / "params.py").open("a") as source:
        source.write("# edited\n")


def held_process(cluster, name):
    """Wait until a worker holds a run, and return that run's directory in /proc."""
    held = cluster.directory_of(name) / "held"
    return Path("/proc", wait_blocking(f"run on {name}", lambda: held.exists() and held.read_text()))


def wait_for_end(process):
    def has_ended():
        try:
            return not (process / "cmdline").read_bytes()
        except (FileNotFoundError, ProcessLookupError):
            return True

    wait_blocking(f"end of {process}", has_ended)


@pytest.mark.long
def test_cluster_without_workers_is_explained(hub):
    for name in [*hub.workers]:
        hub.kill_worker(name)
    code, result, _ = finish(start(hub, *RUN, "--seeds=1"))
    assert code == 3
    assert result["error"].startswith(f"the cluster has had no workers for 30 s: run `dask worker {ADDRESS}`")


def test_unreachable_scheduler_is_explained(hub):
    client = hub.start_client("safety", "--cluster", f"tcp://{HUB}:1", "--json", variables=IMPATIENT)
    code, result, _ = finish(client)
    assert code == 3
    assert result["error"].startswith(f"no Dask scheduler answers at tcp://{HUB}:1")
    assert "start `dask scheduler`" in result["error"]


def test_ctrl_c_leaves_nothing_running_on_the_workers(cluster):
    hold(cluster, "one", "two")
    client = start(cluster, *RUN, "--seeds=6")
    runs = [held_process(cluster, name) for name in ("one", "two")]
    client.send_signal(signal.SIGINT)
    assert finish(client)[0] == 3
    for run in runs:
        wait_for_end(run)
    # A queued run that started after all would hold its worker, and this one would never end.
    code, result, _ = finish(start(cluster, "safety", "--runs=1"))
    assert (code, result["runs"]) == (0, 1)


def test_worker_without_lucid_is_refused_by_name_when_it_joins_later(cluster):
    hold(cluster, "one", "two")
    client = start(cluster, *RUN, "--seeds=6")
    run = held_process(cluster, "one")
    cluster.start_worker("bare", None)
    code, result, err = finish(client)
    assert code == 3
    assert result["error"].startswith("worker bare is refused, because it has no Lucid that can join a cluster")
    assert "has no result" not in err
    assert cluster.workers["bare"].poll() is None
    wait_for_end(run)


def test_worker_with_other_code_is_refused_by_name(cluster, tmp_path):
    edit(install_lucid(tmp_path, cluster.lucid))
    cluster.start_worker("edited", tmp_path)
    code, result, _ = finish(start(cluster, *RUN, "--seeds=1", "--out=refused"))
    assert code == 3
    assert result["error"].startswith("worker edited is refused, because it has Lucid ")
    assert [*(cluster.folder / "refused").iterdir()] == []


def test_sweep_equals_the_local_one_although_a_worker_is_killed(cluster):
    words = (*RUN, "--option=away=0,10")
    assert not (cluster.directory_of("one") / "mine.py").exists()
    hold(cluster, "one", "two")
    client = start(cluster, *words, "--out=remote")
    run = held_process(cluster, "two")
    cluster.kill_worker("two")
    wait_for_end(run)
    (cluster.directory_of("one") / "hold").unlink()
    code, remote, err = finish(client)
    assert (code, remote["failed_runs"]) == (0, []), err
    local = finish(cluster.start_client(*words, "--out=local", "--json"))[1]
    assert without_host_metrics(remote) == without_host_metrics(local)
    outs = (cluster.folder / "remote", cluster.folder / "local")
    remote_files, local_files = ({path.relative_to(out) for path in out.rglob("*")} for out in outs)
    assert Path("away-10/seed-1/report.html") in remote_files == local_files


@pytest.mark.long
def test_worker_whose_code_changes_while_it_runs_is_refused(cluster, tmp_path):
    cluster.start_worker("upgraded", install_lucid(tmp_path, cluster.lucid))
    hold(cluster, "one", "two", "upgraded")
    client = start(cluster, *RUN, "--seeds=12", "--out=upgraded")
    held_process(cluster, "upgraded")
    edit(tmp_path)
    (cluster.directory_of("upgraded") / "hold").unlink()
    code, result, err = finish(client)
    assert (code, len(result["seeds"])) == (3, 1)
    assert "worker upgraded is refused" in err


@pytest.mark.long
def test_safety_search_returns_its_replay_file(cluster):
    code, result, err = finish(start(cluster, "safety", "--rules=2", "--seed=899", "--runs=1", "--out=failures"))
    assert (code, [*result["broken"]]) == (1, ["899"]), err
    replayed = finish(cluster.start_client("replay", "failures/hunt-club-life-899.tape", "--json"))[1]
    assert replayed["check"] == result["broken"]["899"]["check"]


@pytest.mark.long
def test_forecast_equals_the_local_one(cluster):
    club = "availability = 100\ndeparture = 0.1\ncopies = 3\nvoters = 1\n[groups.pis]\nnodes = 4\n"
    (cluster.folder / "club.toml").write_text(club)
    words = ("what-if", "club.toml", "--seeds=1")
    code, remote, err = finish(start(cluster, *words))
    assert code in {0, 1}, err
    assert without_host_metrics(remote) == without_host_metrics(finish(cluster.start_client(*words, "--json"))[1])


@pytest.mark.long
def test_run_of_a_worker_that_is_stopped_with_ctrl_c_moves_to_another(cluster):
    cluster.kill_worker("two")
    cluster.start_worker("usual", cluster.lucid, "--nanny")
    hold(cluster, "one", "usual")
    client = start(cluster, *RUN, "--seeds=2")
    run = held_process(cluster, "usual")
    worker = cluster.workers.pop("usual")
    os.killpg(worker.pid, signal.SIGINT)
    wait_for_end(run)
    worker.wait(120)
    (cluster.directory_of("one") / "hold").unlink()
    code, result, err = finish(client)
    assert (code, result["seeds"]) == (0, [1, 2]), err


@pytest.mark.long
def test_lost_scheduler_keeps_the_finished_runs(tmp_path):
    with closing(Cluster(tmp_path)) as cluster:
        (cluster.folder / "mine.toml").write_text(REWARDS)
        (cluster.folder / "mine.py").write_text(BEHAVIOUR)
        for name in ("one", "two"):
            cluster.start_worker(name, cluster.lucid)
        hold(cluster, "two")
        client = start(cluster, *RUN, "--seeds=2", "--out=out")
        run = held_process(cluster, "two")
        wait_blocking("result", lambda: [*cluster.folder.glob("out/*/receipt.json")])
        cluster.scheduler.kill()
        code, result, err = finish(client)
        assert (code, len(result["seeds"]), result["failed_runs"]) == (3, 1, [])
        assert f"the connection to the scheduler at {ADDRESS} was lost" in err
        wait_for_end(run)


def test_missing_extra_is_explained(monkeypatch, capsys):
    monkeypatch.setitem(sys.modules, "dask", None)
    monkeypatch.delitem(sys.modules, "netsim.runs.cluster", raising=False)
    assert main(["safety", "--cluster", "tcp://127.0.0.1:1"]) == 3
    assert "-m pip install 'dask[distributed]'" in capsys.readouterr().err


@pytest.mark.parametrize("address", ["tcp:/127.0.0.1:1", "http://127.0.0.1:1", "tcp://127.0.0.1", "8786"])
def test_mistyped_address_is_a_usage_error(address, capsys):
    with pytest.raises(SystemExit, match="2"):
        parse_run(["bootstrap", "--seeds", "2", "--cluster", address])
    assert "such as tcp://10.0.0.1:8786" in capsys.readouterr().err


def test_single_run_is_not_sent_to_a_cluster(capsys):
    assert main(["run", "bootstrap", "--cluster", "tcp://127.0.0.1:1"]) == 2
    assert "add --seeds K, or omit --cluster" in capsys.readouterr().err


def test_neither_the_node_nor_a_local_run_imports_dask():
    program = (
        "import sys, node.cli, node.daemon.runner, netsim.__main__ as netsim; node.cli.parser();"
        f"code = netsim.main(['run', 'agree-steady', '--nodes=2', '--seeds=1', *{SHORT_EPOCHS}]);"
        "print(code, {'dask', 'distributed'} & {*sys.modules})"
    )
    output = subprocess.run([sys.executable, "-P", "-c", program], capture_output=True, text=True, check=True).stdout
    assert output.splitlines()[-1] == "0 set()"


def test_released_abbreviations_of_json_still_work():
    assert [parser(HANDLERS).parse_args(["safety", word]).json for word in ("--j", "--js")] == [True, True]
