"""`./lucid bench [NAME…] [--rounds N]`: measure Lucid on this machine, side by side with comparable programs."""

import argparse
import os
import sys
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Final

from node.value_parsers import screen
from tests.bench import (
    backup,
    chain,
    club,
    consensus,
    decade,
    evm,
    idle_member,
    join,
    largebackup,
    largestore,
    link,
    netagree,
    netdht,
    netgossip,
    netsim,
    netsimdisk,
    office,
    page,
    payday,
    payroll,
    proofs,
    record,
    seal,
    search,
    session,
    startup,
    store,
    striping,
    suite,
    tier,
    tor,
    tron,
    verify,
)
from tests.bench.measure import machine

PIPELINE = {"seal": seal.main, "verify": verify.main, "record": record.main}
NET = {
    "gossip": netgossip.main,
    "dht": netdht.main,
    "agree": netagree.main,
}
OVERLAY: Final[Mapping[str, Callable[[Path, int], object]]] = {
    "backup": backup.main,
    "largebackup": largebackup.main,
    "consensus": consensus.main,
    "decade": decade.main,
    "chain": chain.main,
    "club": club.main,
    "evm": evm.main,
    "netsim": netsim.main,
    "disk": netsimdisk.main,
    "largestore": largestore.main,
    "join": join.main,
    "link": link.main,
    "member": idle_member.main,
    "office": office.main,
    "page": page.main,
    "payday": payday.main,
    "payroll": payroll.main,
    "proofs": proofs.main,
    "search": search.main,
    "session": session.main,
    "startup": startup.main,
    "store": store.main,
    "striping": striping.main,
    "tests": suite.main,
    "tier": tier.main,
    "tor": tor.main,
    "tron": tron.main,
    **NET,
}
"""Benchmarks that run only when named, because they are expensive.

`play` needs browsers and several GB. Simulating 1,000 nodes takes minutes, and 10,000 an hour. `economy` simulates a
month of 1,000 nodes, and `disk` runs five daemons for 15 minutes. `striping` and `tor` start private Tor networks.
`net` runs all of NET, with 20 to 50 processes each. `tests` runs the whole test suite, and `club` twelve
daemons for an hour, `member` six.
"""


def _count(text: str) -> int:
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"expected a whole number of at least 1, not {text}")
    return int(text)


def main() -> int:
    """Run the requested benchmarks, by default those of the pipeline."""
    parser = argparse.ArgumentParser(prog="./lucid bench", description="Run benchmarks on this machine.")
    parser.add_argument(
        "what",
        nargs="*",
        choices=[*PIPELINE, *OVERLAY, "net", []],
        help=f"benchmarks to run (default: {', '.join(PIPELINE)})",
    )
    parser.add_argument(
        "--rounds",
        type=_count,
        help="measured rounds (default: 5 after a warm-up round for seal, verify and record; otherwise 3)",
    )
    parser.add_argument("--hour", action="store_true", help="office: simulate a whole hour instead of four minutes")
    parser.add_argument(
        "--minutes", type=_count, default=60, metavar="N", help="club, member: measured time (default: 60)"
    )
    parser.add_argument(
        "--blocks", type=_count, default=20_000, metavar="N", help="join: minting blocks (default: 20000)"
    )
    parser.add_argument(
        "--only",
        nargs="+",
        default=(),
        metavar="PRODUCT",
        help="session: measure only these of lucid, 0.4.0, xrdp, xpra, tigervnc, freerdp, novnc; "
        "link: only share, access, cost (12 minutes) or distant (100 minutes)",
    )
    parser.add_argument(
        "--rtt",
        nargs="+",
        type=int,
        default=(),
        metavar="MS",
        help="session, link: round-trip times (default: 0 300 700 for session, 0 300 for link)",
    )
    parser.add_argument(
        "--size",
        nargs="+",
        type=screen,
        default=(),
        metavar="WIDTHxHEIGHT",
        help="session: screen sizes (default: 1280x720)",
    )
    parser.add_argument(
        "--mbit", type=_count, metavar="N", help="session, link: the link's rate in Mbit/s (default: 4)"
    )
    parser.add_argument(
        "--bursts",
        type=_count,
        default=1,
        metavar="N",
        help="session: type 20 keys N times, with pauses; 5 includes a periodic keyframe (default: 1)",
    )
    parser.add_argument(
        "--layouts",
        nargs="+",
        type=_count,
        default=(),
        metavar="SEED",
        help="link: the distant network's maps (default: 1 2 3)",
    )
    parser.add_argument(
        "--sessions",
        type=_count,
        metavar="N",
        help="link: sessions on each map (default: 7); largebackup: only this size, without a restore, "
        "in a directory that is kept for the next time",
    )
    parser.add_argument(
        "--short", action="store_true", help="link: on the distant network, compare only with 0.4.0, without stalls"
    )
    parser.add_argument(
        "--jitter",
        action="store_true",
        help="session: add up to 100 ms in each direction, and stall the link for one second in five",
    )
    parser.add_argument(
        "--tor", action="store_true", help="session: connect through onion services on a private Tor network"
    )
    parser.add_argument("--json", action="store_true", help="session, link: print only the results, as JSON")
    parser.add_argument(
        "--folder",
        type=Path,
        default=Path(__file__).parents[2] / ".run" / "bench",
        help="directory for the input files, which take 2 GB",
    )
    options = parser.parse_args()
    options.folder.mkdir(parents=True, exist_ok=True)
    if not options.json:
        print(machine())
    for name in [one for what in options.what or PIPELINE for one in (NET if what == "net" else [what])]:
        if not options.json:
            print(f"{name}:", flush=True)
        if name in PIPELINE:
            PIPELINE[name](options.folder.absolute(), options.rounds or 5)
        else:
            options_of = {
                "session": {
                    "only": options.only,
                    "rtts": options.rtt,
                    "sizes": options.size,
                    "mbit": options.mbit,
                    "bursts": options.bursts,
                    "jitters": options.jitter,
                    "over_tor": options.tor,
                    "as_json": options.json,
                },
                "link": {
                    "only": options.only,
                    "rtts": options.rtt,
                    "mbit": options.mbit,
                    "layouts": options.layouts,
                    "sessions": options.sessions,
                    "is_short": options.short,
                    "as_json": options.json,
                },
                "club": {"minutes": options.minutes},
                "join": {"blocks": options.blocks},
                "largebackup": {"only": options.sessions},
                "member": {"minutes": options.minutes},
                "office": {"hour": options.hour},
            }
            bench = partial(OVERLAY[name], **options_of.get(name, {}))
            bench(options.folder.absolute(), options.rounds or 3)
    return 0


if __name__ == "__main__":
    os.environ["DBUS_SESSION_BUS_ADDRESS"] = "disabled:"  # alerts would appear on the developer's desktop
    sys.exit(main())
