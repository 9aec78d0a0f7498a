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
netsim -> netsim.forecast: whatif_report=report
netsim -> netsim.peers: adversaries expectations figures flooding=gossip_attack_nodes measures=metrics overlay=setup
    report siege=gossip_attacks siege_report=gossip_attacks_report
netsim -> netsim.replicas: census durability durability_report keeper=holder liars=adversaries population
netsim -> netsim.results: batch comparison live page significance telling=lines versus=batch_comparison
netsim -> netsim.rewards: economy economy_report operators poot=cases strategies
netsim.consensus -> netsim.consensus: society=network trials=scenarios trials_report=report
netsim.engine -> netsim.engine: agenda=event_queue hazards=fault_injection mishaps=fault_types tape=replay
netsim.peers -> netsim.peers: flooding=gossip_attack_nodes measures=metrics siege=gossip_attacks
    siege_report=gossip_attacks_report stage=setup
netsim.replicas -> netsim.replicas: liars=adversaries
netsim.results -> netsim.results: beside=comparison_page pictures=png versus=batch_comparison
netsim.rewards -> netsim: findings=evidence
node -> consensus: timeline=calendar
node -> node.chain: admitting=registration_pow
node -> node.commands: known_nodes qr
node -> node.control: settings_calls
node -> node.ethereum: abi secp256k1
node -> node.files: file_changes input=input_files input_files output=output_files output_files
node -> node.health: lost_files state_catalog
node -> node.home: config=data_directory layout mounts peer_names settings settings_file
node -> node.net: presence
node -> node.network_spec: constitution=consensus_rules membership network=network_file
node -> node.runtime: entrypoint log owner=ownership ownership portability program=entrypoint questions=worker_rpc
    shutdown startup worker_rpc
node -> node.upkeep: supervision=supervisor supervisor
node.runtime -> node.upkeep: supervisor
node -> node.sessions: naming=id_prefix
node -> node.sessions.recording: portal_access
node -> node.testbed: demo devnet lossdrill=loss_drill typed=cli_runner
node -> node.text: amounts console ordinary_text parsing=value_parsers pasted_text request_fields value_parsers
node -> node.transport: carrier=setup command_tor transport_setup=setup
node -> node.wallet: keys=passphrases
node -> node.web: call_catalog
node.access -> node.access.desktops: desktop_process login_desktop prerequisites sandbox virtual_desktops=assignment
node.access -> node.access.listening: gateway listener publication sign_in
node.access -> node.access.machine: diagnosis
node.access -> node.access.managing: actions overview promotion
node.access -> node.access.visiting: visit_process visits
node.access.desktops -> node.access.desktops: failed_start=desktop_process launch=assignment
node.access.desktops -> node.virtual_desktops: processes
node.access.desktops -> node.virtual_desktops.sandbox: storage=storage_limit
node.access.visiting -> node.access.visiting: supervision=visit_process
node.alerts -> node.alerts: report=weekly_report sending=delivery watched=state
node.appliance -> node.alerts: findings
node.appliance -> node.appliance: partitions=cloud_init seed=cloud_init
node.appliance -> node.health: exposure=check_exposure home=check_home machine=check_system network=check_network
node.appliance.updates -> node.appliance: environment=venv releases=release_info versions=installed_versions
node.appliance.updates -> node.updates: building=build debian fetching=tuf_client publishing=tuf_repository
    switching=rollback telling=status units=systemd_units updating=updater wishes=preferences
node.backup -> node.backup: account=last_run daily=upkeep_jobs paths=source scheduler=upkeep_jobs
node.backup -> node.backup.checks: drilling=restore_test restore_test
node.backup -> node.backup.deletions: erasure forget prune
node.backup -> node.backup.restores: restore restore_target=target restoring=restore
node.backup -> node.backup.runs: create making=create recordings upload=create
node.backup -> node.backup.storage: contents digests inventory listing locks rows=contents snapshots vaults workers
node.backup -> node.backup_destinations: cache destination=marker known=cache known_destinations=settings local_lock
    receipts=registry repository series=repository
node.backup -> node.objectstore: places=backends s3
node.backup.checks -> node.backup.checks: due=results repair=restore_test traffic=restore_test
node.backup.deletions -> node.backup.deletions: freeing=prune restoring=restorable_rows
node.backup.destinations -> node.backup: passphrase
node.backup.destinations -> node.backup.deletions: reserve=eraser
node.backup.destinations -> node.backup.runs: rotation
node.backup.destinations -> node.backup.storage: digests inventory listing locks origin=inventory snapshots vaults
    workers
node.backup.destinations -> node.backup_destinations: absence=presence cache connection destination=marker manage
    presence repository
node.backup.reuse -> node.backup.runs: surveys tables
node.chain -> node.chain: admission_work=registration_pow contract_facts=oracle_updates final_calls=outbox
    following=follower news=engine onsystem=contract_calls session_calls=engine session_events=engine
    showing=oracle_updates wanted=outbox_rows
node.chain -> node.chain.execution: accounts bls_precompiles=evm deferred_imports=evm evm genesis index pairings=evm
    receipts spelling=rlp_limits transactions verbs=worker_protocol view
node.chain -> node.chain.jsonrpc: ethereum=methods ethereum_proofs=methods ethereum_traces=traces ethereum_views=views
    rpc=server
node.chain -> node.chain.voting: governance governance_api governance_calls governed_parameters holders=token_holders
    token_holders
node.chain.execution -> node.chain.execution: spelling=rlp_limits verbs=worker_protocol
node.chain.jsonrpc -> node.chain.jsonrpc: proofs=methods sockets=websocket
node.commands -> node.commands.backups: backup backup_reminders=reminders
node.commands -> node.commands.desktop: again=grants connect grants name policy record recording=record recover share
    timestamps
node.commands -> node.commands.getting_started: checking=doctor doctor init launcher setup=init status
node.commands -> node.commands.installation: completion devnet devnets=devnet image install_tor man_pages release
    sandbox sandbox_faucet=sandbox
node.commands -> node.commands.library: annotating=label bundle_files delete export extract finality_text label
    listing=sessions log_verdict play=extract scrub search sessions sharp_videos=extract verify verifying=verify
    visit_files
node.commands -> node.commands.money: account earnings explain governance payout payout_progress=payout payout_requests
    payout_setup payout_stages payroll payroll_recompute=payroll pool signing=wallet_multisig statement treasury
    treasury_orders=treasury tron=wallet_account wallet=wallet_account wallet_account wallet_keys=wallet_account
    wallet_multisig
node.commands -> node.commands.operation: alerts checkpoint checkpoints=checkpoint invite leave log metrics network
    networks=network onion report run running=run service update upgrade voters web
node.commands -> node.commands.storage: asking=restore keyring=keys keys pair pairing=pair restore store tier=store
node.commands -> node.health: finality_advice
node.commands -> node.sessions: inspection=read_home
node.commands -> node.sessions.onchain: anchored=verdict
node.commands -> node.sharing.host: share_link=links
node.commands.storage -> node.commands.backups: after_restore=restore backup backup_destinations=destinations
node.control -> node.accounts: coins=transfer_api collecting=sweep_api earnings=rewards_api months=monthly_earnings
node.control -> node.backup: backups=api
node.control -> node.chain.voting: governing=governance_api
node.control -> node.daemon: calls=status_api chain=chain_status history=chain_retention moving=onion_api
node.control -> node.health: examination=doctor looking=monitor metrics reporting=report_data status
node.control -> node.payouts: paying=tron_account_api
node.control -> node.payouts.batches: approving=signing_api batches=batch_api passing=signature_exchange
node.control -> node.payouts.multisig: treasury=treasury_api
node.control -> node.payouts.payrolls: payrolls=payroll_api
node.control -> node.sessions: ask_or_do=local_fallback
node.control -> node.sessions.deletions: deleting=api
node.control -> node.sessions.index: annotating=annotation_api
node.control -> node.sessions.keys: safekeeping=key_api watching=key_api
node.control -> node.sessions.recording: ledger=recorder_api
node.control -> node.sessions.replicas: leaving=leave_api
node.control -> node.sharing.managing: desks=desktop_api
node.control -> node.sharing.tunnels: rendezvous visiting=tunnel_api
node.control -> node.updates: judging=health_check
node.daemon -> node.daemon: standalone_status=standalone
node.daemon -> node.daemon.features: chain_features contacts_feature=network_features local_features network_features
    payout_features payout_request_feature=payout_features search_feature=local_features session_features
node.daemon -> node.health: upkeep_jobs=upkeep_catalog
node.health -> node.health: check_sessions=monitor
node.home -> node.control: settings_calls
node.home -> node.runtime: ownership
node.hosting -> node.sharing: invitation messages=protocol receipts=view_receipts
node.hosting -> node.sharing.clipboards: clipboard=x11_clipboard wayland_clipboard
node.hosting -> node.sharing.connections: guests
node.hosting -> node.sharing.files: crossing=file_transfer files=shared_folder names=filenames
node.hosting -> node.sharing.guest: guest_files rdp_visit=rdp_guest viewer
node.hosting -> node.sharing.host: desk=desktop newest=takeover orders=host_commands rdp=rdp_host
node.hosting -> node.sharing.input: hands=x11_input wayland_hands=wayland_input
node.hosting -> node.sharing.policies: policy policy_file
node.hosting -> node.sharing.reconnecting: agreements reentry=exchanges
node.hosting -> node.sharing.tunnels: passage=tunnel
node.hosting -> node.virtual_desktops: fresh=desktop
node.hosting -> pipeline.proofs: rights
node.jobs -> node.jobs: command_line=requests
node.libp2p -> node.libp2p: reception=swarm
node.libp2p -> node.testbed.doubles: memory=memory_swarm pipes
node.net -> node.net: telling=event_queue
node.net -> node.runtime: nursery serving
node.overlay -> node.overlay: bounded_protobuf=protobufs
node.overlay -> node.overlay.consensus: agreement claims clocks witness_frames witnessing
node.overlay -> node.overlay.feeds: advert entries logs pen=own_log ranges reconcile reconcile_frames shelf=log_set
node.overlay -> node.overlay.kademlia: answers calls=queries dht holdings=stored_values lookup ours=published routing
    values
node.overlay -> node.overlay.pubsub: gossip lazy=lazy_push memory=seen meshes pacing scoring topics
node.overlay -> node.overlay.replica_protocol: replica_frames
node.overlay -> node.overlay.replicas: custody download_schedule inventory placing=placement_jobs replicate
    standing=receipt_rules taking=offers watching=challenges
node.overlay.feeds -> node.overlay.feeds: kept_log=log_set
node.overlay.kademlia -> node.overlay.kademlia: meeting_place=rendezvous
node.overlay.pubsub -> node.overlay.pubsub: turns=large_messages
node.overlay.replicas -> node.overlay.replica_protocol: host_messages index_pages limits replica_frames
node.overlay.replicas -> node.overlay.replicas: shares=offers yielding=eviction
node.overlay.replicas.tenancy -> node.overlay.replicas: allowances corrupt_senders=offers excess
    full_members=placement_jobs lease_rows=leases leases reclaim
node.payouts -> node.payouts.address_requests: request_api request_calls request_files request_rules request_slots
    requests
node.payouts -> node.payouts.batches: batch batch_api chain_state disburse estimate inbox kyc kyc_list preflight prepare
    send_problems signature_exchange signing_api
node.payouts -> node.payouts.books: books_calls cashbook cashbook_page income received statement statement_api
node.payouts -> node.payouts.multisig: order_api order_calls order_plans purposes router_keys setup setup_review=setup
    treasury treasury_api
node.payouts -> node.payouts.payrolls: month_close=period_close payroll payroll_api payroll_payments payroll_replacement
    recompute
node.payouts -> node.payouts.stages: handover=double_payment router_check=double_payment stage_api stage_calls
    stage_change stage_plans
node.payouts.multisig -> node.payouts.multisig: setup_review=setup
node.payroll -> node.payouts.batches: attesting=kyc batch disbursing=disburse inbox preparing=prepare
node.payroll -> node.payouts.books: income received
node.payroll -> node.payouts.multisig: founding=setup treasury
node.payroll -> node.payouts.payrolls: closing=period_close month=payroll
node.sandbox -> node.testbed.sandbox: __main__ blocks events faults=server fronts ledger parameters process
    running=process server tvm wallet_api wire
node.search -> node.search: audit_entries=indexer ocr_check=languages scheduler=index_switch screen_entries=indexer
node.sessions -> node.backup_destinations: backup_destinations=destination backup_receipts=receipts
node.sessions -> node.daemon: services=storage_services
node.sessions -> node.home: trial_restore
node.sessions -> node.sessions: desk=open_home naming=id_prefix
node.sessions -> node.sessions.export: playback proof_bundle proof_page verification
node.sessions -> node.sessions.index: annotations dossier=metadata_archive indexlog=index_log pointer sharing=sync
node.sessions -> node.sessions.keys: drill=key_restore_test exports=key_export key_api key_calls key_export
    key_restore_test missing_keys playback_api=key_api
node.sessions -> node.sessions.onchain: anchoring anchors=anchor_evidence committing=anchoring vouching=storage_claims
node.sessions -> node.sessions.recording: disk_space journal_lock life=lifecycle lifecycle open_sessions pause_control
    pausing=pause_control record_to_home=record recorder recorder_api room=disk_space spool waiting=spool
node.sessions -> node.sessions.replicas: holding=custodian lots=placement_seed placement progress repair_client
    replication replication_status restoration restore restore_api review
node.sessions -> node.sessions.storage: chunk_moving=offload offload offload_destination orphans store_location
    storing=store_location strays=orphans tier_marker tiers
node.sessions.deletions -> node.sessions.deletions: deleted=queries releasing=worker wakeup=deletion
node.sessions.export -> node.sessions.keys: playback_api=key_api
node.sessions.index -> node.sessions.index: dossier=metadata_archive entry_json=entry_rows
    metadata_archive_parts=metadata_archive sharing=sync
node.sessions.index -> node.sessions.replicas: superseded=review
node.sessions.onchain -> node.sessions.onchain: commitments=anchoring committing=anchoring vouching=storage_claims
node.sessions.replicas -> node.sessions.replicas: holder_draw=placement_seed rate_limit=custodian small_files=restore
node.sharing -> node.commands.desktop: terminal=share_terminal
node.sharing -> node.sharing.clipboards: clipboard portal_clipboard wayland_clipboard x11_clipboard
node.sharing -> node.sharing.connections: admission=entrance broadcast chat confirmations deliveries entrance
    grants=guest_rights guest_messages guests pacing
node.sharing -> node.sharing.files: file_transfer filenames folder_archive folder_uploads shared_folder transfer_storage
node.sharing -> node.sharing.guest: guest_files link_guest rdp_guest viewer visit_file
node.sharing -> node.sharing.host: desktop host_commands owner_view portal_consent rdp_host takeover
node.sharing -> node.sharing.input: active_layout=portal_input devices input_queue key_readers keysyms layouts
    no_input=devices owner_activity portal_input spare_keys wayland_input wayland_keymap x11_input x11_keyboard xkb
node.sharing -> node.sharing.links: gateway gateway_limits=gateway_connections link link_handshake link_onion
    websocket_stream
node.sharing -> node.sharing.managing: desktop_api running_share
node.sharing -> node.sharing.policies: policy policy_file policy_hours policy_lists
node.sharing -> node.sharing.reconnecting: reconnect=exchanges reconnect_grants=agreements
node.sharing -> node.sharing.tunnels: rendezvous tunnel tunnel_api
node.sharing -> node.virtual_desktops: resizing virtual_desktop=desktop
node.sharing -> pipeline.proofs: permissions=rights
node.sharing.application -> node.virtual_desktops.application: command layout notice runs supervision
node.sharing.connections -> node.sharing.connections: admission=entrance
node.sharing.guest -> node.sharing.guest: sign_in=link_guest standing_access=connect
node.sharing.host -> node.sharing.host: command_log=host_commands
node.sharing.host -> node.virtual_desktops: resizing virtual_desktop=desktop
node.sharing.indicator -> node.virtual_desktops: canvas
node.sharing.links -> node.sharing.links: link_files=gateway
node.sharing.sandbox -> node.virtual_desktops.sandbox: abstract_sockets bubblewrap guest_folders system_files
node.sharing.workspace -> node.virtual_desktops: restarts
node.sharing.workspace -> node.virtual_desktops.workspace: root_window session_script
node.store -> node.store: damage=integrity moving=migrate patience=disk_full successor=compaction
node.store -> node.store.chunks: fanout files replicas tiers
node.store -> node.store.mongodb: mongo mongorows mongourl
node.store -> node.testbed.doubles: memory=memory_store
node.terms -> node.network_spec: consensus_rules joined=membership network_file payouts=payout_config
node.testbed -> node.testbed: as_user=cli_runner booted=systemd_container drill_releases=drill payday=payout_demo
    visit=sharing_demo
node.tor -> node.testbed: network=tor_network
node.tor -> node.testbed.doubles: loopback=loopback_tor
node.tor -> node.tor: beside=blocking publishing=serving
node.tron -> node.text: amounts
node.tron -> node.tor: tor_forwarder=http
node.tron -> node.tron: answers=responses asking=worker_client sending=outbox service=worker
node.tron -> node.tron.nodes: chain_reader client comparing=quorum connection event_reader pacing quorum receipts
    requirements scan_progress
node.updates -> node.updates: debian_documents=debian
node.upkeep -> node.upkeep: triggers=declaration
node.volunteering -> node.volunteering: limits=owners usage=owners
node.wallet -> node.wallet: ledger=ledger_device meaning=describe_transaction phrase=reconnect_phrase
    tokens=pkcs11_token
node.web -> node.web: asking=daemon_client guard=middleware query_check=app refusals=request_log visits=auth
node.web.forms -> node.web.pages: device_forms=access
node.web.pages -> node.web.pages: diagnosis=overview wording=i18n
node.web.pages -> node.web.payout_pages: earnings governance payout_requests payout_stages payouts
node.web.pages -> node.web.session_pages: deleting exporting search session sessions
node.web.playback -> node.web.playback: tile_feed=recordings
node.web.settings -> node.web: forms
node.words -> node.commands.backups: backups=backup
node.words -> node.commands.desktop: recording=record
node.words -> node.commands.getting_started: home=init
node.words -> node.commands.installation: machines=image releasing=release
node.words -> node.commands.library: deleting=delete proofs=verify sessions
node.words -> node.commands.money: money=payout
node.words -> node.commands.operation: networks=network running=run
node.words -> node.commands.storage: keys stores=store
pipeline -> node.virtual_desktops: desktop=x_server
pipeline -> pipeline: breaks=pauses
pipeline -> pipeline.proofs: archive bundle manifest
pipeline -> pipeline.sealing: chunk journal recovery replica restore seal sealed=sealed_file writer
pipeline -> pipeline.sources: capture testcard
pipeline -> pipeline.sources.activity: audit
pipeline -> pipeline.video: fmp4 playback
pipeline.proofs -> pipeline.proofs: handover=handover_record
pipeline.sources -> node.virtual_desktops: desktop=x_server
pipeline.sources -> pipeline.sources: grabbers=screen
pipeline.sources -> pipeline.sources.activity: audit audit_buffer audit_programs audit_trace audit_wayland=audit
pipeline.sources -> pipeline.sources.encoding: cells encoders ffmpeg frame_buffer library_encoder motion=frame_buffer
    segment sharpener still_frames throttle x264
pipeline.sources -> pipeline.sources.x11: display isolation monitors ownership=covered_windows properties redaction
    selection shield=redaction stacking viewport x11_image=x11_screen x11_requests x11_screen
pipeline.sources.activity -> pipeline.sources.activity: audit_wayland=audit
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
    {
        "node.appliance.updates",
        "node.backup.destinations",
        "node.backup.reuse",
        "node.hosting",
        "node.overlay.replicas.tenancy",
        "node.payroll",
        "node.sandbox",
        "node.sharing.application",
        "node.sharing.sandbox",
        "node.sharing.workspace",
        "node.terms",
        "node.words",
    }
)
"""Packages whose modules have all moved. They stay importable as empty packages."""
