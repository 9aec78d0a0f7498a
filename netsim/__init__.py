"""A deterministic network simulator: a whole network in one process, on virtual time, from one seed.

    Plan ──→ World ←── LinkModel          a World runs any node.overlay.machine.Machine as the daemon would
               │ events, samples
               ▼
             Check ──→ Broken ──→ replay file    a violated invariant is saved so that it can be reproduced

The daemon imports nothing from this package, and a state machine cannot detect that it is being simulated.
"""

import node  # noqa: F401 - it makes the other packages and the module paths of earlier releases importable
