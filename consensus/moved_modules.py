"""The import paths of earlier releases. A name is added when a released module moves, and is never removed."""

from collections.abc import Iterator
from typing import Final

_MOVES: Final = """
consensus -> consensus: formerly=module_aliases
consensus -> consensus.blocks: block checkpoint finality forks inclusion payload state transition wishes=actions
consensus -> consensus.history: ancestry catchup checkpoint_sync finalised=final_chain proof prover snapshot succession
consensus -> consensus.machine: conclusions=state_cache petitions=intake pools replica=participant signatory
    signer=signing_journal waiting=orphans
consensus -> consensus.members: admission registry report schedule tally
consensus -> consensus.replicas: beacon=deposits news=session_events placement storage
consensus -> consensus.rewards: electorate eligibility facts revenue reward
netsim -> netsim: explaining=explain hunting=fuzz kinds=scenario_kinds law=network_rules
netsim -> netsim.consensus: agreement=network parliament=scenarios parliament_report=report
netsim -> netsim.engine: agenda=event_queue checks circuits clocks faults hazards=fault_injection links nodes seeds
    tape=replay verify world
netsim -> netsim.peers: adversaries expectations figures flooding measures=metrics overlay=setup report
    siege=gossip_attacks siege_report=gossip_attacks_report
netsim -> netsim.replicas: census durability durability_report keeper=holder liars=adversaries population
netsim -> netsim.results: batch comparison live page significance telling=lines versus=batch_comparison
netsim -> netsim.rewards: economy economy_report operators poot=cases strategies
netsim.consensus -> netsim.consensus: society=network trials=scenarios trials_report=report
netsim.engine -> netsim.engine: agenda=event_queue hazards=fault_injection mishaps=fault_types tape=replay
netsim.peers -> netsim.peers: measures=metrics siege=gossip_attacks siege_report=gossip_attacks_report stage=setup
netsim.replicas -> netsim.replicas: liars=adversaries
netsim.results -> netsim.results: beside=comparison_page pictures=png versus=batch_comparison
node -> consensus: timeline=calendar
node -> node: carrier=transport_setup input=input_files output=output_files owner=ownership parsing=value_parsers
    program=entrypoint questions=worker_rpc supervision=supervisor
node -> node.chain: admitting=registration_pow
node -> node.commands: qr
node -> node.net: presence
node -> node.network_spec: constitution=consensus_rules membership network=network_file
node -> node.sessions: naming=id_prefix
node -> node.testbed: demo devnet lossdrill=loss_drill typed=cli_runner
node -> node.wallet: keys=passphrases
node.alerts -> node.alerts: report=weekly_report sending=delivery watched=state
node.appliance -> node.alerts: findings
node.appliance -> node.appliance: seed=cloud_init
node.appliance -> node.health: exposure=check_exposure home=check_home machine=check_system network=check_network
node.appliance.updates -> node.appliance: environment=venv releases=release_info versions=installed_versions
node.appliance.updates -> node.updates: building=build debian fetching=tuf_client publishing=tuf_repository
    switching=rollback telling=status units=systemd_units updating=updater wishes=preferences
node.backup -> node.backup: account=last_run daily=scheduler drilling=restore_test known=cache making=create
    restoring=restore rows=contents series=repository upload=create
node.backup -> node.objectstore: places=backends s3
node.chain -> node.chain: admission_work=registration_pow bls_precompiles=deferred_imports contract_facts=oracle_updates
    following=follower holders=token_holders news=session_events onsystem=contract_calls pairings=deferred_imports
    session_calls=engine showing=oracle_updates wanted=outbox_rows
node.chain -> node.chain.execution: accounts evm genesis index receipts spelling=rlp_limits transactions
    verbs=worker_protocol view
node.chain -> node.chain.jsonrpc: ethereum=methods ethereum_proofs=proofs ethereum_traces=traces ethereum_views=views
    rpc=server
node.chain.execution -> node.chain.execution: spelling=rlp_limits verbs=worker_protocol
node.chain.jsonrpc -> node.chain.jsonrpc: sockets=websocket
node.commands -> node.commands: again=grants annotating=label asking=restore checking=doctor checkpoints=checkpoint
    devnets=devnet keyring=keys listing=sessions networks=network pairing=pair payout_progress=payout
    payroll_recompute=payroll play=extract recording=record running=run sandbox_faucet=sandbox setup=init
    sharp_videos=extract signing=wallet_multisig tier=store treasury_orders=treasury tron=wallet_account
    verifying=verify wallet=wallet_account wallet_keys=wallet_account
node.commands -> node.health: finality_advice
node.commands -> node.sessions: inspection=read_home
node.commands -> node.sessions.onchain: anchored=verdict
node.commands -> node.sharing.host: share_link=links
node.control -> node.accounts: coins=transfer_api collecting=sweep_api earnings=rewards_api months=monthly_earnings
node.control -> node.backup: backups=api
node.control -> node.chain: governing=governance_api
node.control -> node.daemon: calls=status_api chain=chain_status history=chain_retention moving=onion_api
node.control -> node.health: examination=doctor looking=monitor metrics reporting=report_data status
node.control -> node.payouts: approving=signing_api batches=batch_api passing=signature_exchange paying=tron_account_api
    payrolls=payroll_api treasury=treasury_api
node.control -> node.sessions: ask_or_do=local_fallback ledger=recorder_api safekeeping=key_api watching=playback_api
node.control -> node.sessions.deletions: deleting=api
node.control -> node.sessions.index: annotating=annotation_api
node.control -> node.sessions.replicas: leaving=leave_api
node.control -> node.sharing: desks=desktop_api rendezvous visiting=tunnel_api
node.control -> node.updates: judging=health_check
node.daemon -> node.daemon: standalone_status=standalone
node.health -> node.health: check_sessions=monitor
node.hosting -> node.sharing: agreements=reconnect_grants clipboard=x11_clipboard crossing=file_transfer desk=desktop
    files=shared_folder fresh=virtual_desktop guest_files guests hands=x11_input invitation messages=protocol
    names=filenames newest=takeover orders=host_commands passage=tunnel policy policy_file rdp=rdp_host
    rdp_visit=rdp_guest receipts=view_receipts reentry=reconnect viewer wayland_clipboard wayland_hands=wayland_input
node.hosting -> pipeline.proofs: rights
node.jobs -> node.jobs: command_line=requests
node.libp2p -> node.libp2p: reception=swarm
node.net -> node.net: telling=event_queue
node.overlay -> node.overlay.consensus: agreement claims clocks witness_frames witnessing
node.overlay -> node.overlay.feeds: advert entries logs pen=own_log ranges reconcile reconcile_frames shelf=log_set
node.overlay -> node.overlay.kademlia: answers calls=queries dht holdings=stored_values lookup ours=published routing
    values
node.overlay -> node.overlay.pubsub: gossip lazy=lazy_push memory=seen meshes pacing scoring topics
node.overlay -> node.overlay.replicas: custody inventory placing=placement_jobs replica_frames replicate
    standing=receipt_rules taking=offers watching=challenges
node.overlay.feeds -> node.overlay.feeds: kept_log=log_set
node.overlay.kademlia -> node.overlay.kademlia: meeting_place=rendezvous
node.overlay.pubsub -> node.overlay.pubsub: turns=large_messages
node.overlay.replicas -> node.overlay.replicas: shares=offers yielding=eviction
node.payouts -> node.payouts: router_check=handover
node.payroll -> node.payouts: attesting=kyc batch closing=month_close disbursing=disburse founding=setup inbox income
    month=payroll preparing=prepare received treasury
node.sandbox -> node.sandbox: faults=server running=process
node.search -> node.search: audit_entries=indexer screen_entries=indexer
node.sessions -> node.sessions: chunk_moving=offload desk=open_home drill=key_restore_test exports=key_export
    life=lifecycle naming=id_prefix pausing=pause_control room=disk_space storing=store_location strays=orphans
    waiting=spool
node.sessions -> node.sessions.index: annotations dossier=metadata_archive indexlog=index_log pointer sharing=sync
node.sessions -> node.sessions.onchain: anchoring anchors=anchor_evidence committing=commitments vouching=storage_claims
node.sessions -> node.sessions.recording: record_to_home=record
node.sessions -> node.sessions.replicas: holding=custodian lots=placement_seed placement replication restore
node.sessions.deletions -> node.sessions.deletions: deleted=queries releasing=worker
node.sessions.index -> node.sessions.index: body_parts=annotations dossier=metadata_archive sharing=sync
node.sessions.onchain -> node.sessions.onchain: committing=commitments vouching=storage_claims
node.sessions.replicas -> node.sessions.replicas: holder_draw=placement_seed
node.sharing -> node.commands: terminal=share_terminal
node.sharing -> node.sharing: active_layout=portal_input gateway_limits=gateway no_input=devices
node.sharing -> pipeline.proofs: permissions=rights
node.store -> node.store: damage=integrity moving=migrate patience=disk_full successor=compaction
node.terms -> node.network_spec: consensus_rules joined=membership network_file payouts=payout_config
node.testbed -> node.testbed: as_user=cli_runner booted=systemd_container drill_releases=drill payday=payout_demo
    visit=sharing_demo
node.tor -> node.tor: beside=blocking publishing=serving
node.tron -> node: amounts
node.tron -> node.tor: tor_forwarder=http
node.tron -> node.tron: answers=responses asking=worker_client comparing=quorum sending=outbox service=worker
node.wallet -> node.wallet: ledger=ledger_device meaning=describe_transaction phrase=reconnect_phrase
    tokens=pkcs11_token
node.web -> node.web: asking=daemon_client guard=middleware query_check=app refusals=request_log visits=auth
node.web.pages -> node.web.pages: wording=i18n
node.web.playback -> node.web.playback: tile_feed=recordings
node.words -> node.commands: backups=backup deleting=delete home=init keys machines=image money=payout networks=network
    proofs=verify recording=record releasing=release running=run sessions stores=store
pipeline -> pipeline: breaks=pauses
pipeline -> pipeline.proofs: archive bundle manifest
pipeline -> pipeline.sealing: chunk journal recovery replica restore seal sealed=sealed_file writer
pipeline -> pipeline.sources: audit capture desktop testcard
pipeline -> pipeline.video: fmp4 playback
pipeline.sources -> pipeline.sources: grabbers=screen motion=frame_buffer shield=redaction x11_image=x11_screen
pipeline.video -> pipeline.video: tile_canvas=sharp_encoder
"""
"""Rows of `OLD_PACKAGE -> NEW_PACKAGE: MODULE …`. A module that was renamed or merged is written `OLD=NEW`."""


def _parse(moves: str) -> Iterator[tuple[str, str]]:
    for row in moves.replace("\n ", " ").strip().splitlines():
        old_package, _arrow, new_package, *modules = row.replace(":", "").split()
        for module in modules:
            old, _, new = module.partition("=")
            yield f"{old_package}.{old}", f"{new_package}.{new or old}"


MOVED: Final = dict(_parse(_MOVES))
"""The current name of each module, by its old name."""

REMOVED_PACKAGES: Final = frozenset(
    {"node.appliance.updates", "node.hosting", "node.payroll", "node.terms", "node.words"}
)
"""Packages whose modules have all moved. They stay importable as empty packages."""
