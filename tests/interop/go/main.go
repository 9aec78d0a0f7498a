// A stock go-libp2p peer on 127.0.0.1, for the interoperability tests and the benchmarks.
//
//	peer '{"topics": ["blocks"], "dht": true}' NUMBER
//
// The number selects its key. It prints its address, answers each JSON line on stdin with one line, as
// tests/bench/netcrowd.py describes, and exits when stdin is closed.
package main

import (
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strconv"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/libp2p/go-libp2p/p2p/protocol/ping"
	"github.com/libp2p/go-libp2p/p2p/security/noise"
	"github.com/libp2p/go-libp2p/p2p/transport/tcp"
)

type options struct {
	Topics []string
	Dht    bool
}

type request struct {
	Do, Topic, Name, Address, Value string
	To, All, Messages               []string
	Plan                            [][2]float64
}

type object = map[string]any

type node struct {
	host   host.Host
	table  *table
	gossip *gossip
}

// must turns an error into a panic, which answer reports as the request's failure.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func check(err error) { must(0, err) }

func (n *node) dial(ctx context.Context, addresses []string) {
	for _, address := range addresses {
		if info := must(peer.AddrInfoFromString(address)); info.ID != n.host.ID() {
			n.host.Network().(*swarm.Swarm).Backoff().Clear(info.ID)
			check(n.host.Connect(ctx, *info))
		}
	}
}

// resetStream ends a working stream with the highest error code, which yamux carries in place of a window update.
func (n *node) resetStream(ctx context.Context) {
	stream := must(n.host.NewStream(ctx, n.host.Network().Peers()[0], ping.ID))
	must(stream.Write(make([]byte, ping.PingSize)))
	must(io.ReadFull(stream, make([]byte, ping.PingSize)))
	check(stream.ResetWithError(0xffffffff))
}

func (n *node) state() object {
	state := object{"links": len(n.host.Network().Peers())}
	if n.table != nil {
		state["contacts"] = n.table.RoutingTable().Size()
	}
	if n.gossip != nil {
		n.gossip.describe(state)
	}
	return state
}

func (n *node) serve(ctx context.Context, r request) any {
	switch r.Do {
	case "dial":
		n.dial(ctx, r.To)
	case "meet":
		n.dial(ctx, r.All[:3])
	case "state":
		return n.state()
	case "reset":
		n.resetStream(ctx)
	case "send", "publish", "results":
		return n.gossip.serve(ctx, r)
	default:
		return n.table.serve(ctx, r)
	}
	return object{}
}

// answer adds the time taken to a response, and turns a failure into one.
func (n *node) answer(r request) (response any) {
	began := time.Now()
	defer func() {
		if failure := recover(); failure != nil {
			response = object{"error": fmt.Sprint(failure)}
		}
		if fields, ok := response.(object); ok {
			fields["ms"] = float64(time.Since(began).Microseconds()) / 1000
		}
	}()
	ctx, stop := context.WithTimeout(context.Background(), 90*time.Second)
	defer stop()
	return n.serve(ctx, r)
}

func main() {
	var chosen options
	check(json.Unmarshal([]byte(os.Args[1]), &chosen))
	seed := binary.BigEndian.AppendUint64(make([]byte, 24), 1+must(strconv.ParseUint(os.Args[2], 10, 32)))
	n := &node{host: must(libp2p.New(
		libp2p.Identity(must(crypto.UnmarshalEd25519PrivateKey(ed25519.NewKeyFromSeed(seed)))),
		libp2p.ListenAddrStrings("/ip4/127.0.0.1/tcp/0"),
		libp2p.Transport(tcp.NewTCPTransport),
		libp2p.Security(noise.ID, noise.New), // two Go peers would otherwise agree on TLS
		libp2p.DisableRelay(),
	))}
	if chosen.Dht {
		n.table = newTable(n.host)
	}
	if chosen.Topics != nil {
		n.gossip = newGossip(n.host, chosen.Topics)
	}
	out := json.NewEncoder(os.Stdout)
	check(out.Encode(object{"address": fmt.Sprintf("%s/p2p/%s", n.host.Addrs()[0], n.host.ID())}))
	for in := json.NewDecoder(os.Stdin); ; {
		var r request
		if in.Decode(&r) != nil {
			return
		}
		check(out.Encode(n.answer(r)))
	}
}
