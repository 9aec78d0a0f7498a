//! The peer's server of Lucid's DHT, and its requests.

use libp2p::{StreamProtocol, identity, kad, swarm::SwarmEvent};
use serde_json::{Value, json};

use crate::{Answer, Node, PartsEvent};

pub type Table = kad::Behaviour<kad::store::MemoryStore>;

/// A benchmark's value is a signature and a body, and its key is this prefix, the signer's key and a name.
const BENCH_NAMESPACE: &[u8] = b"/bench/";
/// The number of responses that a read compares, as in Lucid.
const QUORUM: usize = 5;

pub fn new_table(keys: &identity::Keypair) -> Table {
    let me = keys.public().to_peer_id();
    let config = kad::Config::new(StreamProtocol::new("/lucid/kad/1.0.0"));
    let mut table = Table::with_config(me, kad::store::MemoryStore::new(me), config);
    table.set_mode(Some(kad::Mode::Server));
    table
}

impl Node {
    fn table(&mut self) -> &mut Table {
        self.swarm.behaviour_mut().table.as_mut().unwrap()
    }

    pub fn contacts(&mut self) -> usize {
        let table = self.swarm.behaviour_mut().table.as_mut();
        table.map_or(0, |table| table.kbuckets().map(|bucket| bucket.num_entries()).sum())
    }

    /// Run a query to its end or its quorum, and return the values that it found.
    async fn finish(&mut self, wanted: kad::QueryId) -> Vec<Vec<u8>> {
        let mut values = vec![];
        loop {
            let SwarmEvent::Behaviour(PartsEvent::Table(event)) = self.step().await else { continue };
            let kad::Event::OutboundQueryProgressed { id, result, step, .. } = event else { continue };
            if id != wanted {
                continue;
            }
            if let kad::QueryResult::GetRecord(Ok(kad::GetRecordOk::FoundRecord(found))) = result {
                values.push(found.record.value);
            }
            if step.last {
                return values;
            }
            if let (QUORUM.., Some(mut query)) = (values.len(), self.table().query_mut(&id)) {
                query.finish();
            }
        }
    }

    async fn store(&mut self, key: &[u8], value: Vec<u8>) -> Answer {
        let query = self.table().put_record(kad::Record::new(key.to_vec(), value), kad::Quorum::All);
        self.finish(query.map_err(|error| error.to_string())?).await;
        Ok(json!({ "address": hex::encode(key) }))
    }

    async fn fetch(&mut self, key: &[u8]) -> Result<Vec<Vec<u8>>, String> {
        let query = self.table().get_record(key.to_vec().into());
        Some(self.finish(query).await).filter(|values| !values.is_empty()).ok_or("not found".into())
    }

    pub async fn serve_table(&mut self, request: &Value) -> Answer {
        let text = |field: &str| request[field].as_str().unwrap_or("");
        let (key, name) = (hex::decode(text("address")).unwrap(), text("name"));
        match text("do") {
            "fill" => {
                let me = *self.swarm.local_peer_id();
                let query = self.table().get_closest_peers(me);
                self.finish(query).await;
                Ok(json!(self.contacts()))
            }
            "provide" => {
                let query = self.table().start_providing(name.as_bytes().to_vec().into());
                self.finish(query.map_err(|error| error.to_string())?).await;
                Ok(json!({}))
            }
            "store" => self.store(&key, hex::decode(text("value")).unwrap()).await,
            "fetch" => Ok(json!({ "value": hex::encode(&self.fetch(&key).await?[0]) })),
            "put" => {
                let author = self.keys.public().try_into_ed25519().unwrap().to_bytes();
                let body = format!("the value of {name}").into_bytes();
                let value = [self.keys.sign(&body).unwrap(), body].concat();
                self.store(&[BENCH_NAMESPACE, &author, name.as_bytes()].concat(), value).await
            }
            "get" => {
                let author = identity::ed25519::PublicKey::try_from_bytes(&key[BENCH_NAMESPACE.len()..][..32]).unwrap();
                let values = self.fetch(&key).await?;
                assert!(values.iter().all(|value| author.verify(&value[64..], &value[..64])));
                Ok(json!({ "found": String::from_utf8_lossy(&values[0][64..]) }))
            }
            other => Err(format!("unknown request {other}")),
        }
    }
}
