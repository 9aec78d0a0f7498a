"""The commands that power cuts interrupt, and why each of the others is left out.

A script's line is the name of a data directory and a command, or `$` and a shell command that prepares the next one.
`{last}` is the result of the previous command, and `{a_init}` that of the latest `init` in the directory `a`.
"""

INIT = "init --insecure-plaintext-keys --quota-gb 1"
RECORD = "record --input /etc/passwd"
SIGNED = "--key=t1 --key=t2 --key=online"
PEER = "ab" * 32

SCRIPTS = {
    "first steps": (
        f"a {INIT}",
        "a timestamps --off",
        f"a {RECORD}",
        "a label last Invoices",
        "a export last --out proof.tar",
        "$ mkdir backup",
        "a backup --to backup",
    ),
    "sessions": (
        f"a {INIT}",
        f"a {RECORD}",
        "a note last Checked",
        "a hold last --reason case",
        "a hold last --release --reason settled",
        "a extract last --raw --out extracted",
        "a export last --with-chunks --page --out proof.tar",
        "a verify --write-page page.html",
        "a search --on",
        "a search --index",
        "a search --off",
        "a store retention 90 days",
        "a scrub",
        "a recover",
        "a log export --out log.jsonl --cursor-file cursor",
        "a delete {a_record[session]} --reason asked --yes",
    ),
    "keys": (
        f"a {INIT}",
        "a keys export --out keys --export-passphrase-file phrase",
        "a keys check --from keys --export-passphrase-file phrase",
        "b keys import keys",
        "a keys rotate",
        "a keys change-passphrase --new-passphrase-file phrase",
    ),
    "backups": (
        f"a {INIT}",
        f"a {RECORD}",
        "a keys export --out keys --export-passphrase-file phrase",
        "$ mkdir backup",
        "a backup add backup --name Blue",
        "a backup",
        "a backup rename Blue Red",
        "a backup check",
        "a backup unlock --all",
        "b backup restore {data}/b --from backup --keys keys",
        "b backup replace-original --yes",
        f"a {RECORD}",
        "a backup",
        "b backup add-sessions --from backup",
        "b backup --to backup",
        "a backup forget --snapshot {a_backup[snapshot]} --force",
        "a backup retire Red --yes",
    ),
    "archive": (
        f"a {INIT}",
        f"b {INIT}",
        "$ mkdir drop",
        "a archive add {b_init[identity]} --to drop",
        "b archive accept ann {a_init[identity]} --from drop",
        f"a {RECORD}",
        "a archive send",
        "b archive collect",
        "a archive send",
        f"a {RECORD}",
        "a export last --to {b_init[identity]} --out bundle.tar",
        "b import bundle.tar",
        "a archive remove archive --yes",
    ),
    "people": (
        f"a {INIT}",
        f"a name {PEER} Ann",
        f"a name {PEER} ''",
        "a web account add ann --role auditor --account-passphrase-file phrase",
        "a web account recovery-codes ann",
        "a web account limit ann --recorder this",
        "a web account remove ann",
        "a web token add dashboard --scope read:sessions",
        "a web token revoke dashboard",
        "a access add laptop --password-file phrase",
        "a machines add server {last[link]}",
        "a machines remove server",
        "a access on --no-service",
        "a access change laptop --lasts 30d",
        "a access rename laptop tablet",
        "$ rm {data}/a/access.local/confirmed/*",
        "a access confirm tablet",
        "a access address --new --yes",
        "a access revoke tablet",
        "a access off",
    ),
    "networks": (
        f"a {INIT}",
        "a network create club --mode devnet --out club",
        f"b {INIT}",
        "b network join club --yes",
        "a network revise club --out revised",
        "b network update revised --yes",
        f"b store limit {PEER} 5GB",
        f"b store refuse {PEER}",
        f"b store allow {PEER}",
        "b store claim-replicas --yes",
        "b pair offer --out offer",
        "$ echo {last[code]} >code",
        f"c {INIT} --pair offer --code-file code",
        "b keys rotate",
        "b pair offer --out again",
        "$ echo {last[code]} >code",
        "c pair accept again --code-file code",
        "c pair remove {b_init[identity]}",
        "b network move --standalone --force --yes",
    ),
    "other disks": (
        f"a {INIT}",
        f"a {RECORD}",
        """$ mkdir chunks; echo 'store.chunks_to = "{user}/chunks"' >{data}/a/config.toml""",
        "a store claim-chunks --empty",
        """$ echo 'alerts = {{file = "{user}/alerts", desktop = false}}' >>{data}/a/config.toml""",
        "a alerts test",
    ),
    "installation": (
        "a completion --install",
        "a completion --remove",
        "a open --install",
        "a open --remove",
        "$ mkdir -pm 755 deb/DEBIAN; cd deb/DEBIAN; echo Package: lucid-node >control; echo Version: 1 >>control",
        "$ echo Architecture: arm64 >>deb/DEBIAN/control; dpkg-deb -b deb",
        "a image seed card --access laptop --package deb.deb",
    ),
    "releases": (
        "a release init releases --keys keys",
        "a release renew releases --key keys/root-1.key --key keys/targets-1.key",
        "a release sign releases --key keys/root-2.key --key keys/targets-2.key --key keys/online.key",
        "b release key ann.key",
        "a release replace-key releases {a_release[keys][targets][0]} {last[public]} --key keys/root-1.key",
    ),
    # The rest have stand-ins in cut_stand_ins.py.
    "database": (
        f"a {INIT}",
        f"a {RECORD}",
        "a store move --to {url}",
        "a store adopt {url}",
        "a store move --back",
        "a store drop {url}",
    ),
    "publishing": (
        f"a release publish releases --platform x86_64 {SIGNED}",
        "a release viewer releases --root releases/metadata/1.root.json --out viewer.html",
        f"a release withdraw releases 1.0 {SIGNED}",
        "a release build --python 3.11 --platform x86_64 --out dist",
        "a image oci image.tar --package dist/lucid-node_1.0+py3.11_amd64.deb",
    ),
    "key devices": (
        f"a {INIT}",
        "$ echo 271828 >pin; echo 'wallet.pin_file = \"{user}/pin\"' >{data}/a/config.toml",
        """$ echo 'wallet.pkcs11 = "/usr/lib/softhsm/libsofthsm2.so"' >>{data}/a/config.toml""",
        "a wallet keys new --in pkcs11:safe",
        "a keys change-passphrase --new-passphrase-file phrase",
        "a keys seal-tpm",
        "a keys seal-tpm --remove",
    ),
    "payrolls": ("a payroll recompute 1 --yes",),
    "apt": ("a install-tor --yes",),
    "grants": ("a grants --revoke 1",),
    "services": (
        f"a {INIT}",
        "a service install",
        (
            "$ cd etc/systemd/system; for unit in access.service update.service update.timer update.path; do "
            "cp lucid-node.service lucid-$unit; done; systemctl enable lucid-access.service"
        ),
        "a access uninstall",
        "a service uninstall",
    ),
    "updates": (
        f"a {INIT}",
        "a update follow /run/1.0 --root /run/1.0/metadata/1.root.json",
        "$ cp -aT /run/1.1 /run/1.0",
        "a update check",
        "a update now",
        "a update pin 1.0",
        "a update unpin",
        "a update run",
    ),
}
WITH_DAEMONS = (
    f"0 {RECORD}",
    "0 restore --all",
    "0 network invite",
    "0 web link",
    "0 account create --out account.json --export-passphrase-file phrase",
    f"0 account send 0x{PEER[:40]} 0.001 --yes",
    "0 account collect",
    "0 network admit {ids[1]} --no-vote --yes",
    "0 network dismiss {ids[1]} --yes",
    "1 pool create {ids[1]} {ids[2]}",
    "2 pool join {last[code]} --yes",
    "2 pool leave",
    "0 earnings --csv earnings.csv",
    "0 checkpoint save checkpoint",
    "0 checkpoint show checkpoint --voters-out voters",
    "0 network upgrade --copies 3 --out upgraded --yes",
    "2 leave --no-wait",
    "2 leave --stay",
    "0 network exclude {ids[2]} --yes",
    "2 quit",
)
"""For a running network of three nodes, of which the first votes."""
AFTER_DAEMONS = (f"a {INIT} --network {{data}}/devnet.network", "a checkpoint load checkpoint")
PAYOUTS = (
    "1 payroll show {period} --csv payroll.csv",
    "1 payroll export {period} --out payroll",
    "1 payout prepare {period} --trx-price 0.30 --out batch",
    "1 payout distribute batch",
    "$ (echo account,papers; printf '%s,passport\\n' {accounts[0]} {accounts[1]} {accounts[2]}) >approved.csv",
    "4 payout attest batch --approved approved.csv --yes",
    "1 payout sign batch --yes",
    "2 payout sign batch --yes",
    "2 payout send batch --yes",
    "0 treasury statement --csv statement.csv",
    "4 treasury pay {period} {accounts[3]} --kyc passport --out pay.order",
    "0 treasury move taxes 1 --to {accounts[3]} --out move.order",
    "0 treasury propose --max-payment 2000 --out propose.order",
    "0 treasury sign propose.order --yes",
    "1 treasury sign propose.order --yes",
    "1 treasury send propose.order",
    "0 treasury cancel --out cancel.order",
    "0 treasury move-trx 5 --to {accounts[3]} --out trx.json",
    "0 wallet sign trx.json --yes",
    "1 wallet sign trx.json --yes",
    "1 wallet send trx.json --yes",
    "0 wallet stake 10 --yes",
    "0 wallet lend 2 --to {accounts[3]} --yes",
    "0 wallet unstake 2 --yes",
    "0 withdraw 1 trx --to {accounts[3]} --yes",
    "3 payout set-address TJRabPrwbZy45sbavfcjinPJC18kjpRTv8",
    "3 payout set-fee-share 10",
    "0 payout pause",
    "0 governance propose cooldownSlots 24 --why fairness",
)
"""For five nodes and a TRON sandbox, after `payout setup` and a period with income."""
STAGES = (
    "0 payout migrate --compliance {account} --out migrated --yes",
    "0 payout upgrade --reference-fee 4 --period 12 --out upgraded --yes",
    "0 payout suggest-nodes --withdraw --out suggested",
)
"""For the author of a network with routers of version 1."""
GO_LIVE = ("0 payout go-live --usdt {usdt} --period 20 --out live --yes",)
AFTER_DELAYS = (
    "0 wallet claim --yes",
    "0 treasury apply --out apply.order",
    "0 treasury reclaim {router} --out reclaim.order",
)
"""After TRON's waiting periods for unstaked TRX and for a change of the routers."""
VOTE = ("0 governance vote {proposal} for",)
AFTER_VOTE = ("0 governance execute {proposal}", "0 wallet signers --out signers.json")
RESTORED_VOTER = ("0 network resume-voting --yes",)
OVER_TOR = ("1 onion rotate",)
WITH_GUEST = ("owner access promote Bob",)
ONLINE_CHECK = ("0 doctor --online --yes --out report.json",)

ALL_SCRIPTS = (
    *SCRIPTS.values(),
    *(WITH_DAEMONS, AFTER_DAEMONS, PAYOUTS, STAGES, GO_LIVE, AFTER_DELAYS, VOTE, AFTER_VOTE, RESTORED_VOTER),
    *(OVER_TOR, WITH_GUEST, ONLINE_CHECK),
)
CUT_BY_SCENARIOS = ("run", "payout setup", "connect")
"""See network_cuts.py and tor_cuts.py."""
NOT_CUT = {
    "it stores nothing but caches and its entry in the administrative log": (
        "sessions, status, shares, shares list, shares link, access, access list, access link, machines, policy check",
        "keys show, keys client-auth, pair devices, backup destinations, backup list, store status, store owners",
        "network show, network members, service status, web account list, web token list, log, alerts, alerts rules",
        "network peers, network ping, network lookup, network blocks",
        "report, metrics, update status, onion, explain, pool show, pool list, wallet, wallet keys, wallet read",
        "payroll check, payout check-kyc, payout requests, treasury routers, treasury read, governance list",
        "release show, store cluster, archive status",
    ),
    "it records or steers a live session, whose journals are those that the cuts of `record` test": (
        "share, pause, resume, shares invite, shares admit, shares refuse, shares allow, shares deny, shares end",
        "shares say, shares stop, access serve, access restart",
    ),
    "it holds only test data": ("devnet, sandbox, sandbox token, sandbox fund",),
}
