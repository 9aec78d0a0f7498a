//! A stock rust-libp2p peer on 127.0.0.1, for the interoperability tests and the benchmarks.
//!
//!     peer '{"topics": ["blocks"], "dht": true}' NUMBER
//!
//! The number selects its key. With `"defaults": true`, gossip is not set up as the manual says. It prints its address,
//! answers each JSON line on stdin with one line, as tests/bench/netcrowd.py describes, and exits when stdin is closed.

mod gossip;
mod table;

use std::time::{Duration, Instant};

use futures::StreamExt;
use libp2p::swarm::{NetworkBehaviour, SwarmEvent, behaviour::toggle::Toggle};
use libp2p::{Multiaddr, Swarm, multiaddr::Protocol};
use libp2p::{gossipsub, identify, identity, noise, ping, tcp, yamux};
use serde_json::{Value, json};
use tokio::io::AsyncBufReadExt;

type Answer = Result<Value, String>;

#[derive(NetworkBehaviour)]
struct Parts {
    identify: identify::Behaviour,
    ping: ping::Behaviour,
    gossip: Toggle<gossipsub::Behaviour>,
    table: Toggle<table::Table>,
}

struct Node {
    swarm: Swarm<Parts>,
    keys: identity::Keypair,
    messages: gossip::Messages,
}

fn texts(list: &Value) -> Vec<String> {
    let entries = list.as_array().into_iter().flatten();
    entries.map(|one| one.as_str().unwrap().to_owned()).collect()
}

impl Node {
    /// Wait for the next event, and do what it calls for whichever request is being served.
    async fn step(&mut self) -> SwarmEvent<PartsEvent> {
        let event = self.swarm.select_next_some().await;
        match &event {
            SwarmEvent::Behaviour(PartsEvent::Gossip(gossipsub::Event::Message { message, .. })) => {
                self.messages.hear(message)
            }
            SwarmEvent::Behaviour(PartsEvent::Identify(identify::Event::Received { peer_id, info, .. })) => {
                if let Some(table) = self.swarm.behaviour_mut().table.as_mut() {
                    for address in &info.listen_addrs {
                        table.add_address(peer_id, address.clone());
                    }
                }
            }
            _ => {}
        }
        event
    }

    async fn dial(&mut self, addresses: &[String]) -> Answer {
        for address in addresses {
            let address: Multiaddr = address.parse().unwrap();
            let Some(Protocol::P2p(peer)) = address.iter().last() else {
                return Err("the address has no peer ID".into());
            };
            if self.swarm.is_connected(&peer) || peer == *self.swarm.local_peer_id() {
                continue;
            }
            self.swarm.dial(address).map_err(|error| error.to_string())?;
            while !self.swarm.is_connected(&peer) {
                if let SwarmEvent::OutgoingConnectionError { peer_id, error, .. } = self.step().await {
                    if peer_id == Some(peer) {
                        return Err(error.to_string());
                    }
                }
            }
        }
        Ok(json!({}))
    }

    async fn serve(&mut self, request: &Value) -> Answer {
        match request["do"].as_str().unwrap() {
            "dial" => self.dial(&texts(&request["to"])).await,
            "meet" => self.dial(&texts(&request["all"])[..3]).await,
            "state" => {
                let mut state = self.gossip_state();
                state["links"] = json!(self.swarm.connected_peers().count());
                state["contacts"] = json!(self.contacts());
                Ok(state)
            }
            "send" | "publish" | "results" => self.serve_gossip(request),
            _ => self.serve_table(request).await,
        }
    }

    /// Add the time taken to a response, and turn a failure into one.
    async fn answer(&mut self, line: &str) -> Value {
        let began = Instant::now();
        let served = self.serve(&serde_json::from_str(line).unwrap()).await;
        let mut answer = served.unwrap_or_else(|error| json!({ "error": error }));
        if answer.is_object() {
            answer["ms"] = json!(began.elapsed().as_secs_f64() * 1000.0);
        }
        answer
    }
}

fn new_node(options: &Value, number: u64) -> Node {
    let mut seed = [0; 32];
    seed[24..].copy_from_slice(&(1 + number).to_be_bytes());
    let keys = identity::Keypair::ed25519_from_bytes(seed).unwrap();
    let parts = Parts {
        identify: identify::Behaviour::new(identify::Config::new("rust-peer/1".into(), keys.public())),
        ping: ping::Behaviour::default(),
        gossip: options["topics"].is_array().then(|| gossip::new_router(&keys, options)).into(),
        table: (options["dht"] == true).then(|| table::new_table(&keys)).into(),
    };
    let swarm = libp2p::SwarmBuilder::with_existing_identity(keys.clone())
        .with_tokio()
        .with_tcp(tcp::Config::default(), noise::Config::new, yamux::Config::default)
        .unwrap()
        .with_behaviour(|_| parts)
        .unwrap()
        // By default, a connection to a peer outside the mesh is closed after ten seconds.
        .with_swarm_config(|config| config.with_idle_connection_timeout(Duration::from_secs(86_400)))
        .build();
    Node { swarm, keys, messages: Default::default() }
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let arguments: Vec<String> = std::env::args().collect();
    let mut node = new_node(&serde_json::from_str(&arguments[1]).unwrap(), arguments[2].parse().unwrap());
    node.swarm.listen_on("/ip4/127.0.0.1/tcp/0".parse().unwrap()).unwrap();
    loop {
        if let SwarmEvent::NewListenAddr { address, .. } = node.step().await {
            println!("{}", json!({ "address": format!("{address}/p2p/{}", node.swarm.local_peer_id()) }));
            break;
        }
    }
    let mut lines = tokio::io::BufReader::new(tokio::io::stdin()).lines();
    loop {
        let due = node.messages.next_due();
        tokio::select! {
            _ = node.step() => {}
            _ = due => node.publish_next(),
            line = lines.next_line() => match line {
                Ok(Some(line)) => println!("{}", node.answer(&line).await),
                _ => std::process::exit(0),
            },
        }
    }
}
