// The setup and request loop shared by all js-libp2p benchmark nodes. tests/bench/netcrowd.py describes the protocol.
import { createInterface } from 'node:readline'

import { noise } from '@chainsafe/libp2p-noise'
import { yamux } from '@chainsafe/libp2p-yamux'
import { identify } from '@libp2p/identify'
import { tcp } from '@libp2p/tcp'
import { createLibp2p } from 'libp2p'

const say = answer => process.stdout.write(JSON.stringify(answer) + '\n')

export const started = services => createLibp2p({
  addresses: { listen: ['/ip4/127.0.0.1/tcp/0'] },
  transports: [tcp()],
  connectionEncrypters: [noise()],
  streamMuxers: [yamux()],
  // By default js-libp2p accepts only five connections per second from one address, and closes a connection whose ping
  // is delayed by a busy machine.
  connectionManager: { dialTimeout: 60_000, inboundConnectionThreshold: 1000, maxIncomingPendingConnections: 500 },
  connectionMonitor: { enabled: false },
  services: { identify: identify(), ...services }
})

export const obey = async (node, actions) => {
  say({ address: String(node.getMultiaddrs()[0]) })
  for await (const line of createInterface({ input: process.stdin })) {
    const request = JSON.parse(line)
    say(await actions[request.do](request))
  }
  process.exit(0)
}
