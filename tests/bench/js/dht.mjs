// A stock js-libp2p kad-dht node for benchmarks, controlled by tests/bench/netcrowd.py. Unlike Lucid, it verifies no
// signatures on values.
import { kadDHT, passthroughMapper } from '@libp2p/kad-dht'
import { ping } from '@libp2p/ping'
import { multiaddr } from '@multiformats/multiaddr'

import { obey, started } from './node.mjs'

const bytes = text => new TextEncoder().encode(text)

const node = await started({
  ping: ping(),
  dht: kadDHT({
    protocol: '/lucid/kad/1.0.0',
    clientMode: false,
    peerInfoMapper: passthroughMapper, // otherwise loopback addresses are dropped
    validators: { t: async () => {} },
    selectors: { t: () => 0 }
  })
})
const { dht } = node.services

const actions = {
  meet: async ({ all }) => {
    for (const address of all.slice(0, 3)) {
      if (address !== String(node.getMultiaddrs()[0])) await node.dial(multiaddr(address))
    }
    return null
  },
  fill: async () => {
    for await (const _ of dht.getClosestPeers(node.peerId.toMultihash().bytes)) {}
    return dht.routingTable.size
  },
  put: async ({ name }) => {
    for await (const _ of dht.put(bytes(`/t/${name}`), bytes(`the value of ${name}`))) {}
    return { address: `/t/${name}` }
  },
  // Return the best value once the lookup has ended.
  get: async ({ address }) => {
    const began = performance.now()
    let found = null
    for await (const event of dht.get(bytes(address))) {
      if (event.name === 'VALUE') {
        found = new TextDecoder().decode(event.value)
        break
      }
    }
    return { ms: performance.now() - began, found }
  },
}

// A lookup that finds nothing still gets a response.
const tolerant = action => async request => {
  try {
    return await action(request)
  } catch (error) {
    return { error: String(error) }
  }
}
await obey(node, Object.fromEntries(Object.entries(actions).map(([name, action]) => [name, tolerant(action)])))
