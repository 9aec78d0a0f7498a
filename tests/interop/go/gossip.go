package main

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"maps"
	"math"
	"sync"
	"time"

	pubsub "github.com/libp2p/go-libp2p-pubsub"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"golang.org/x/sys/unix"
)

// The benchmark's messages start with their time and number (tests/bench/netload.py).
const (
	benchTopic   = "bench"
	messageBytes = 200
)

// queueSize holds a burst. The default of 32 loses part of it.
const queueSize = 1024

// gossip is a gossipsub router. It is also the router's tracer, since the library does not expose the mesh.
type gossip struct {
	topics map[string]*pubsub.Topic

	lock  sync.Mutex
	got   [][3]any
	heard map[string]int
	mesh  map[string]bool
}

func monotonic() float64 {
	var now unix.Timespec
	check(unix.ClockGettime(unix.CLOCK_MONOTONIC, &now))
	return float64(now.Nano()) / 1e9
}

func newGossip(on host.Host, topics []string) *gossip {
	g := &gossip{topics: map[string]*pubsub.Topic{}, got: [][3]any{}, heard: map[string]int{}, mesh: map[string]bool{}}
	params := pubsub.DefaultGossipSubParams()
	params.Dlo = 4
	router := must(pubsub.NewGossipSub(
		context.Background(),
		on,
		pubsub.WithGossipSubParams(params),
		pubsub.WithFloodPublish(true), // as the other implementations do
		pubsub.WithValidateQueueSize(queueSize),
		pubsub.WithPeerOutboundQueueSize(queueSize),
		pubsub.WithRawTracer(g),
	))
	for _, name := range topics {
		g.topics[name] = must(router.Join(name))
		go g.follow(on.ID(), must(g.topics[name].Subscribe(pubsub.WithBufferSize(queueSize))))
	}
	return g
}

func (g *gossip) locked(change func()) {
	g.lock.Lock()
	defer g.lock.Unlock()
	change()
}

func (g *gossip) follow(me peer.ID, subscription *pubsub.Subscription) {
	for {
		message := must(subscription.Next(context.Background()))
		if message.GetFrom() == me {
			continue
		}
		g.locked(func() {
			g.heard[subscription.Topic()]++
			if subscription.Topic() == benchTopic {
				sent := math.Float64frombits(binary.BigEndian.Uint64(message.Data))
				g.got = append(g.got, [3]any{binary.BigEndian.Uint32(message.Data[8:]), monotonic() - sent, ""})
			}
		})
	}
}

func (g *gossip) publish(plan [][2]float64) {
	for _, step := range plan {
		time.Sleep(time.Duration((step[1] - monotonic()) * 1e9))
		message := make([]byte, messageBytes)
		must(rand.Read(message))
		binary.BigEndian.PutUint64(message, math.Float64bits(monotonic()))
		binary.BigEndian.PutUint32(message[8:], uint32(step[0]))
		check(g.topics[benchTopic].Publish(context.Background(), message))
	}
}

func (g *gossip) describe(state object) {
	subscribers := map[string]int{}
	for name, topic := range g.topics {
		subscribers[name] = len(topic.ListPeers())
	}
	state["subscribers"] = subscribers
	g.locked(func() { state["mesh"], state["got"], state["heard"] = len(g.mesh), len(g.got), maps.Clone(g.heard) })
}

func (g *gossip) serve(ctx context.Context, r request) any {
	switch r.Do {
	case "send":
		for _, message := range r.Messages {
			check(g.topics[r.Topic].Publish(ctx, must(hex.DecodeString(message))))
		}
	case "publish":
		go g.publish(r.Plan)
	case "results":
		got := [][3]any{}
		g.locked(func() { got, g.got = g.got, got })
		return got
	}
	return object{}
}

func (g *gossip) Graft(p peer.ID, topic string) {
	g.locked(func() { g.mesh[topic+string(p)] = true })
}

func (g *gossip) Prune(p peer.ID, topic string) {
	g.locked(func() { delete(g.mesh, topic+string(p)) })
}

func (*gossip) OnNewOutboundStream(peer.ID, protocol.ID)             {}
func (*gossip) OnClosedOutboundStream(peer.ID)                       {}
func (*gossip) Join(string)                                          {}
func (*gossip) Leave(string)                                         {}
func (*gossip) ValidateMessage(*pubsub.Message)                      {}
func (*gossip) DeliverMessage(*pubsub.Message)                       {}
func (*gossip) RejectMessage(*pubsub.Message, string)                {}
func (*gossip) DuplicateMessage(*pubsub.Message)                     {}
func (*gossip) UndeliverableMessage(*pubsub.Message)                 {}
func (*gossip) ThrottlePeer(peer.ID)                                 {}
func (*gossip) RecvRPC(*pubsub.RPC)                                  {}
func (*gossip) SendRPC(*pubsub.RPC, peer.ID)                         {}
func (*gossip) SendRPCCompleted(*pubsub.RPC, peer.ID, time.Duration) {}
func (*gossip) DropRPC(*pubsub.RPC, peer.ID)                         {}
