package main

import (
	"context"
	"crypto/ed25519"
	"encoding/hex"
	"errors"
	"strings"

	"github.com/ipfs/go-cid"
	dht "github.com/libp2p/go-libp2p-kad-dht"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/multiformats/go-multihash"
)

const benchNamespace = "/bench/"

// quorum is the number of responses that a read compares, as in Lucid.
const quorum = 5

// table is a server of Lucid's DHT.
type table struct{ *dht.IpfsDHT }

// anyValue leaves the rules of the namespace "signed" to Lucid's nodes.
type anyValue struct{}

func (anyValue) Validate(string, []byte) error        { return nil }
func (anyValue) Select(string, [][]byte) (int, error) { return 0, nil }

// benchValue costs what a value costs Lucid: it is a signature and a body, and its key starts with the signer's.
type benchValue struct{ anyValue }

func (benchValue) Validate(key string, value []byte) error {
	author := []byte(strings.TrimPrefix(key, benchNamespace))
	if len(author) < 32 || len(value) < 64 || !ed25519.Verify(author[:32], value[64:], value[:64]) {
		return errors.New("invalid signature")
	}
	return nil
}

func newTable(on host.Host) *table {
	return &table{must(dht.New(
		on,
		dht.Mode(dht.ModeServer),
		dht.ProtocolPrefix("/lucid"),
		dht.NamespacedValidator("signed", anyValue{}),
		dht.NamespacedValidator("bench", benchValue{}),
	))}
}

func (t *table) serve(ctx context.Context, r request) any {
	key, me := string(must(hex.DecodeString(r.Address))), t.Host().ID()
	switch r.Do {
	case "fill":
		must(t.GetClosestPeers(ctx, string(me)))
		return t.RoutingTable().Size()
	case "provide":
		check(t.Provide(ctx, cid.NewCidV1(cid.Raw, must(multihash.Sum([]byte(r.Name), multihash.SHA2_256, -1))), true))
	case "store":
		check(t.PutValue(ctx, key, must(hex.DecodeString(r.Value))))
	case "fetch":
		return object{"value": hex.EncodeToString(must(t.GetValue(ctx, key)))}
	case "put":
		secret, body := t.Host().Peerstore().PrivKey(me), []byte("the value of "+r.Name)
		key = benchNamespace + string(must(secret.GetPublic().Raw())) + r.Name
		check(t.PutValue(ctx, key, append(must(secret.Sign(body)), body...)))
		return object{"address": hex.EncodeToString([]byte(key))}
	case "get":
		return object{"found": string(must(t.GetValue(ctx, key, dht.Quorum(quorum)))[64:])}
	default:
		panic("unknown request " + r.Do)
	}
	return object{}
}
