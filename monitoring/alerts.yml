# Written by `lucid-node alerts rules`: what a node tells its owner by itself, under the same names.
groups:
  - name: lucid
    rules:
      - alert: NodeDown
        expr: max_over_time(lucid_look_timestamp_seconds[1d]) unless lucid_look_timestamp_seconds
        for: 60m
        keep_firing_for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }}: the node is off, or cannot be asked"
          description: "`lucid-node doctor` on its machine says more, and how to mend it"
      - alert: DiskFull
        expr: max without (code) (lucid_finding{code=~"disk[.]full"}) > 0
        for: 0m
        keep_firing_for: 15m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.node }}: the disk is full, and nothing is recorded"
          description: "`lucid-node doctor` on its machine says more, and how to mend it"
      - alert: DiskLow
        expr: max without (code) (lucid_finding{code=~"disk[.]low"}) > 0
        for: 30m
        keep_firing_for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }}: the disk is nearly full"
          description: "`lucid-node doctor` on its machine says more, and how to mend it"
      - alert: DiskFailing
        expr: max without (code) (lucid_finding{code=~"disk[.]failing|home[.]readonly|file[.]unreadable"}) > 0
        for: 0m
        keep_firing_for: 15m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.node }}: the disk fails"
          description: "`lucid-node doctor` on its machine says more, and how to mend it"
      - alert: QuotaFull
        expr: max without (code) (lucid_finding{code=~"quota[.]full"}) > 0
        for: 0m
        keep_firing_for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }}: the quota is used up, and nothing is recorded"
          description: "`lucid-node doctor` on its machine says more, and how to mend it"
      - alert: HoldsFillDisk
        expr: max without (code) (lucid_finding{code=~"hold[.]room"}) > 0
        for: 0m
        keep_firing_for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }}: sessions on legal hold take most of the room"
          description: "`lucid-node doctor` on its machine says more, and how to mend it"
      - alert: StoreDamaged
        expr: max without (code) (lucid_finding{code=~"store[.]damaged|store[.]missing"}) > 0
        for: 0m
        keep_firing_for: 15m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.node }}: the records are damaged"
          description: "`lucid-node doctor` on its machine says more, and how to mend it"
      - alert: BackupLate
        expr: max without (code) (lucid_finding{code=~"backup[.]late"}) > 0
        for: 60m
        keep_firing_for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }}: there is no recent backup"
          description: "`lucid-node doctor` on its machine says more, and how to mend it"
      - alert: ReleaseFailed
        expr: max without (code) (lucid_finding{code=~"update[.]failed"}) > 0
        for: 0m
        keep_firing_for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }}: a release did badly, and the one before runs"
          description: "`lucid-node doctor` on its machine says more, and how to mend it"
      - alert: UpdatesUnseen
        expr: max without (code) (lucid_finding{code=~"update[.]unseen"}) > 0
        for: 1440m
        keep_firing_for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }}: new releases cannot be looked for"
          description: "`lucid-node doctor` on its machine says more, and how to mend it"
      - alert: NodeNotUp
        expr: max without (code) (lucid_finding{code=~"node[.]absent"}) > 0
        for: 60m
        keep_firing_for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }}: the node does not take part in its network"
          description: "`lucid-node doctor` on its machine says more, and how to mend it"
      - alert: TorDown
        expr: max without (code) (lucid_finding{code=~"tor[.]down|tor[.]connecting|tor[.]bootstrapping|tor[.]publishing|tor[.]degraded"}) > 0
        for: 30m
        keep_firing_for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }}: the node does not reach the Tor network"
          description: "`lucid-node doctor` on its machine says more, and how to mend it"
      - alert: NoPeers
        expr: max without (code) (lucid_finding{code=~"peers[.]none"}) > 0
        for: 30m
        keep_firing_for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }}: the node reaches no other one"
          description: "`lucid-node doctor` on its machine says more, and how to mend it"
      - alert: ClockOff
        expr: max without (code) (lucid_finding{code=~"clock[.]behind|clock[.]off"}) > 0
        for: 15m
        keep_firing_for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }}: the clock is wrong"
          description: "`lucid-node doctor` on its machine says more, and how to mend it"
      - alert: ChainStalled
        expr: max without (code) (lucid_finding{code=~"chain[.]stalled"}) > 0
        for: 120m
        keep_firing_for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }}: the network's chain stands still"
          description: "`lucid-node doctor` on its machine says more, and how to mend it"
      - alert: ReplicasOwed
        expr: max without (code) (lucid_finding{code=~"replicas[.]owed"}) > 0
        for: 0m
        keep_firing_for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }}: recordings wait for nodes that hold them"
          description: "`lucid-node doctor` on its machine says more, and how to mend it"
      - alert: ReplicasUncredited
        expr: max without (code) (lucid_finding{code=~"replicas[.]uncredited"}) > 0
        for: 0m
        keep_firing_for: 15m
        labels:
          severity: info
        annotations:
          summary: "{{ $labels.node }}: some replicas earn no storage credit"
          description: "`lucid-node doctor` on its machine says more, and how to mend it"
      - alert: IdentityTwice
        expr: max without (code) (lucid_finding{code=~"identity[.]twice"}) > 0
        for: 0m
        keep_firing_for: 15m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.node }}: another program runs with this node's keys"
          description: "`lucid-node doctor` on its machine says more, and how to mend it"
      - alert: PastTor
        expr: max without (code) (lucid_finding{code=~"leak[.]listening|leak[.]connection"}) > 0
        for: 0m
        keep_firing_for: 15m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.node }}: the node can be seen past Tor"
          description: "`lucid-node doctor` on its machine says more, and how to mend it"
      - alert: PartFails
        expr: max without (code) (lucid_finding{code=~"part[.]failed"}) > 0
        for: 30m
        keep_firing_for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }}: a part of the node fails again and again"
          description: "`lucid-node doctor` on its machine says more, and how to mend it"
      - alert: RetentionDue
        expr: max without (code) (lucid_finding{code=~"retention[.]due"}) > 0
        for: 0m
        keep_firing_for: 15m
        labels:
          severity: info
        annotations:
          summary: "{{ $labels.node }}: sessions will be deleted by their age"
          description: "`lucid-node doctor` on its machine says more, and how to mend it"
      - alert: PayoutsWait
        expr: max without (code) (lucid_finding{code=~"payouts[.]unsigned|payouts[.]unattested"}) > 0
        for: 60m
        keep_firing_for: 15m
        labels:
          severity: info
        annotations:
          summary: "{{ $labels.node }}: payouts wait for a signature"
          description: "`lucid-node doctor` on its machine says more, and how to mend it"
