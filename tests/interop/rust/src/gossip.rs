//! The peer's gossipsub router, and its requests.

use std::collections::{HashMap, VecDeque};
use std::future::Future;
use std::time::Duration;

use libp2p::{gossipsub, identity};
use serde_json::{Value, json};

use crate::{Answer, Node, texts};

/// The benchmark's messages start with their time and number (tests/bench/netload.py).
const BENCH_TOPIC: &str = "bench";
const MESSAGE_BYTES: usize = 200;

/// The messages that have arrived, and the numbers and times of those to publish.
#[derive(Default)]
pub struct Messages {
    got: Vec<Value>,
    heard: HashMap<String, u64>,
    plan: VecDeque<(u32, f64)>,
}

fn monotonic() -> f64 {
    let mut now = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    unsafe { libc::clock_gettime(libc::CLOCK_MONOTONIC, &mut now) };
    now.tv_sec as f64 + now.tv_nsec as f64 / 1e9
}

pub fn new_router(keys: &identity::Keypair, options: &Value) -> gossipsub::Behaviour {
    let mut config = gossipsub::ConfigBuilder::default();
    if options["defaults"] != true {
        config.mesh_n_low(4).max_transmit_size(1 << 20).message_id_fn(|message| {
            let number = message.sequence_number.unwrap().to_be_bytes();
            [&message.source.unwrap().to_bytes()[..], &number].concat().into()
        });
    }
    let signed = gossipsub::MessageAuthenticity::Signed(keys.clone());
    let mut router = gossipsub::Behaviour::new(signed, config.build().unwrap()).unwrap();
    for topic in texts(&options["topics"]) {
        router.subscribe(&gossipsub::IdentTopic::new(topic)).unwrap();
    }
    router
}

impl Messages {
    pub fn hear(&mut self, message: &gossipsub::Message) {
        *self.heard.entry(message.topic.to_string()).or_default() += 1;
        if message.topic.as_str() == BENCH_TOPIC {
            let sent = f64::from_be_bytes(message.data[..8].try_into().unwrap());
            let number = u32::from_be_bytes(message.data[8..12].try_into().unwrap());
            self.got.push(json!([number, monotonic() - sent, ""]));
        }
    }

    /// Wait until the next planned message is due, or for ever if there is none.
    pub fn next_due(&self) -> impl Future<Output = ()> + use<> {
        let seconds = self.plan.front().map(|(_, at)| at - monotonic());
        async move {
            match seconds {
                None => std::future::pending().await,
                Some(seconds) if seconds > 0.0 => tokio::time::sleep(Duration::from_secs_f64(seconds)).await,
                Some(_) => {}
            }
        }
    }
}

impl Node {
    fn send(&mut self, topic: &str, message: Vec<u8>) -> Result<gossipsub::MessageId, String> {
        let router = self.swarm.behaviour_mut().gossip.as_mut().unwrap();
        router.publish(gossipsub::IdentTopic::new(topic), message).map_err(|error| error.to_string())
    }

    pub fn publish_next(&mut self) {
        let (number, _) = self.messages.plan.pop_front().unwrap();
        let mut message = [&monotonic().to_be_bytes()[..], &number.to_be_bytes()].concat();
        message.resize(MESSAGE_BYTES, 0);
        self.send(BENCH_TOPIC, message).unwrap();
    }

    pub fn gossip_state(&self) -> Value {
        let Some(router) = self.swarm.behaviour().gossip.as_ref() else {
            return json!({});
        };
        let count = |topic| router.all_peers().filter(|(_, topics)| topics.contains(&topic)).count();
        let subscribers: HashMap<_, _> = router.topics().map(|topic| (topic.as_str(), count(topic))).collect();
        let (mesh, got) = (router.all_mesh_peers().count(), self.messages.got.len());
        json!({ "mesh": mesh, "got": got, "heard": self.messages.heard, "subscribers": subscribers })
    }

    pub fn serve_gossip(&mut self, request: &Value) -> Answer {
        if request["do"] == "results" {
            return Ok(json!(std::mem::take(&mut self.messages.got)));
        }
        for message in texts(&request["messages"]) {
            self.send(request["topic"].as_str().unwrap(), hex::decode(message).unwrap())?;
        }
        for step in request["plan"].as_array().into_iter().flatten() {
            self.messages.plan.push_back((step[0].as_u64().unwrap() as u32, step[1].as_f64().unwrap()));
        }
        Ok(json!({}))
    }
}
