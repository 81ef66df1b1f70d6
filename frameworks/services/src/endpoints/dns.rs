//! An authoritative DNS server for service names (RFC 1035). It does not recurse, so resolvers should forward
//! only the `mesos` domain to it.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use simple_dns::rdata::{OPT, RData, SOA, SRV};
use simple_dns::{
    CLASS, Name, OPCODE, Packet, PacketFlag, QTYPE, RCODE, ResourceRecord, SimpleDnsError, TYPE,
    header_buffer,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{Semaphore, watch};

use super::Names;
use super::names::Records;

/// The TTL of records, in seconds. It is short because instances move and responses are served from memory.
const TTL: u32 = 5;
/// The maximum number of records per response. Successive responses rotate through the rest.
const RECORDS_MAX: usize = 1000;
/// The maximum UDP response size for a client without EDNS. See RFC 1035, section 4.2.1.
const UDP_MIN: u16 = 512;
/// The maximum UDP response size with EDNS (RFC 6891). Clients retry larger responses over TCP.
const UDP_MAX: u16 = 4096;
/// The maximum number of concurrent TCP connections. Further connections wait.
const CONNECTIONS_MAX: usize = 64;
/// The total time limit of a TCP connection.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A handle to a DNS server for service names. Until it knows any names, it responds with SERVFAIL so that clients try their
/// next server.
#[derive(Clone)]
pub struct NameServer {
    at: SocketAddr,
    names: watch::Sender<NameSource>,
}

#[derive(Default)]
struct NameSource {
    /// The names of this node's scheduler, if it is active.
    scheduler: Option<watch::Receiver<Names>>,
    /// The names that the last leader had.
    replica: Option<Names>,
}

impl NameServer {
    /// Serves DNS over UDP and TCP on `at`, on a background thread, until its last handle is dropped.
    ///
    /// # Errors
    ///
    /// Fails if the address cannot be bound, or if the runtime or thread cannot be started.
    pub fn start(at: SocketAddr) -> io::Result<NameServer> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let udp = std::net::UdpSocket::bind(at)?;
        let at = udp.local_addr()?;
        let tcp = std::net::TcpListener::bind(at)?;
        udp.set_nonblocking(true)?;
        tcp.set_nonblocking(true)?;
        let (names, known) = watch::channel(NameSource::default());
        std::thread::Builder::new().name("dns".to_owned()).spawn(move || {
            let served = runtime.block_on(async {
                serve(UdpSocket::from_std(udp)?, TcpListener::from_std(tcp)?, known).await;
                io::Result::Ok(())
            });
            if let Err(error) = served {
                tracing::error!(%error, "the DNS server has stopped");
            }
        })?;
        Ok(NameServer { at, names })
    }

    /// Returns the listen address, with the actual port if 0 was requested.
    pub fn address(&self) -> SocketAddr {
        self.at
    }

    /// Sets the names of this node's scheduler.
    pub(crate) fn set_names(&self, names: Option<watch::Receiver<Names>>) {
        self.names.send_modify(|it| it.scheduler = names);
    }

    /// Sets the names to serve while no scheduler is active on this node.
    pub(super) fn set_replica(&self, names: Names) {
        self.names.send_modify(|it| it.replica = Some(names));
    }
}

fn current_names(known: &watch::Receiver<NameSource>) -> Option<Names> {
    let known = known.borrow();
    known.scheduler.as_ref().map(|names| names.borrow().clone()).or_else(|| known.replica.clone())
}

async fn serve(udp: UdpSocket, tcp: TcpListener, mut names: watch::Receiver<NameSource>) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let mut question = vec![0; usize::from(UDP_MAX)];
    let mut n_answered = 0;
    loop {
        n_answered += 1;
        tokio::select! {
            received = udp.recv_from(&mut question) => {
                // A receive error refers to an earlier response whose client had gone away.
                let Ok((length, from)) = received else { continue };
                let answer = answer(&question[..length], current_names(&names).as_ref(), true, n_answered);
                if let Some(answer) = answer {
                    // If the send buffer is full, the response is dropped and the client retries.
                    let _ = udp.try_send_to(&answer, from);
                }
            }
            connection = async {
                let permit = permits.clone().acquire_owned().await;
                (tcp.accept().await, permit)
            } => {
                let (Ok((stream, _)), permit) = connection else {
                    // Back off: if file descriptors are exhausted, `accept` would fail again immediately.
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                };
                let names = names.clone();
                tokio::spawn(async move {
                    let _ = tokio::time::timeout(TIMEOUT, serve_tcp(stream, &names, n_answered)).await;
                    drop(permit);
                });
            }
            changed = names.changed() => {
                if changed.is_err() {
                    return;
                }
            }
        }
    }
}

/// Serves the queries of a TCP connection. Each message has a two-byte length prefix. See RFC 1035, section
/// 4.2.2.
async fn serve_tcp(mut stream: TcpStream, names: &watch::Receiver<NameSource>, nth: usize) -> io::Result<()> {
    loop {
        let mut question = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut question).await?;
        let answer = answer(&question, current_names(names).as_ref(), false, nth);
        let Some(answer) = answer else { return Ok(()) };
        stream.write_u16(u16::try_from(answer.len()).unwrap_or(u16::MAX)).await?;
        stream.write_all(&answer).await?;
    }
}

/// Returns the response to a message, or `None` if it is not a query. `nth` rotates the records for
/// round-robin load balancing.
fn answer(question: &[u8], names: Option<&Names>, is_udp: bool, nth: usize) -> Option<Vec<u8>> {
    if header_buffer::has_flags(question, PacketFlag::RESPONSE).ok()? {
        return None;
    }
    let asked = match Packet::parse(question) {
        // It gets a format error, as a query without a question does. See RFC 9619.
        Err(SimpleDnsError::TooManyQuestions) => Packet::new_query(header_buffer::id(question).ok()?),
        parsed => parsed.ok()?,
    };
    let mut answer = Packet::new_reply(asked.id());
    *answer.opcode_mut() = asked.opcode();
    if asked.has_flags(PacketFlag::RECURSION_DESIRED) {
        answer.set_flags(PacketFlag::RECURSION_DESIRED);
    }
    match (names, asked.opcode(), &asked.questions[..]) {
        (None, ..) => *answer.rcode_mut() = RCODE::ServerFailure,
        (Some(names), OPCODE::StandardQuery, [query]) => {
            fill(&mut answer, &query.qname, query.qtype, names, nth)?;
        }
        (_, OPCODE::StandardQuery, _) => *answer.rcode_mut() = RCODE::FormatError,
        _ => *answer.rcode_mut() = RCODE::NotImplemented,
    }
    let mut length_max = u16::MAX;
    if is_udp {
        length_max = asked.opt().map_or(UDP_MIN, |opt| opt.udp_packet_size.clamp(UDP_MIN, UDP_MAX));
    }
    if asked.opt().is_some() {
        *answer.opt_mut() =
            Some(OPT { opt_codes: Vec::new(), udp_packet_size: UDP_MAX, version: 0, flags: 0 });
    }
    if asked.questions.len() == 1 {
        answer.questions = asked.questions;
    }
    encode_truncated(answer, length_max.into())
}

/// Encodes a response, dropping additional records and then answers until it fits `length_max`.
fn encode_truncated(mut answer: Packet<'_>, length_max: usize) -> Option<Vec<u8>> {
    loop {
        let bytes = answer.build_bytes_vec_compressed().ok()?;
        if bytes.len() <= length_max {
            return Some(bytes);
        }
        if answer.additional_records.is_empty() && answer.answers.is_empty() {
            return None;
        }
        if answer.additional_records.is_empty() {
            // The TC bit tells the client to retry over TCP.
            answer.set_flags(PacketFlag::TRUNCATION);
            answer.answers.truncate(answer.answers.len() / 2);
        }
        answer.additional_records.clear();
    }
}

/// Adds the records for a query to `answer`. Returns `None` if a name is too long.
fn fill(answer: &mut Packet<'_>, name: &Name<'_>, kind: QTYPE, names: &Names, nth: usize) -> Option<()> {
    let text = name.to_string().to_ascii_lowercase();
    if text != "mesos" && !text.ends_with(".mesos") {
        *answer.rcode_mut() = RCODE::Refused;
        return Some(());
    }
    answer.set_flags(PacketFlag::AUTHORITATIVE_ANSWER);
    let found = names.find(&text);
    if found.is_none() {
        *answer.rcode_mut() = RCODE::NameError;
    }
    let name = name.clone().into_owned();
    match found {
        Some(Records::Addresses(mut addresses)) => {
            rotate(&mut addresses, nth);
            let records = addresses.into_iter().map(|address| address_of(name.clone(), address));
            answer.answers = records.filter(|record| record.match_qtype(kind)).collect();
        }
        Some(Records::Services(mut services)) if matches!(kind, QTYPE::ANY | QTYPE::TYPE(TYPE::SRV)) => {
            rotate(&mut services, nth);
            for service in services {
                let target = named(&service.target)?;
                let srv = SRV { priority: 0, weight: 1, port: service.port, target: target.clone() };
                answer.answers.push(record(name.clone(), RData::SRV(srv)));
                answer.additional_records.push(address_of(target, service.address));
            }
        }
        _ => {}
    }
    if answer.answers.is_empty() {
        // The SOA record sets the negative caching TTL. See RFC 2308.
        let (mname, rname) = (named("ns1.mesos")?, named("root.ns1.mesos")?);
        let soa = SOA { mname, rname, serial: 1, refresh: 60, retry: 60, expire: 86_400, minimum: TTL };
        answer.name_servers.push(record(named("mesos")?, RData::SOA(soa)));
    }
    Some(())
}

/// Rotates the records by `nth` and truncates them to `RECORDS_MAX`.
fn rotate<T>(all: &mut Vec<T>, nth: usize) {
    let n = all.len().max(1);
    all.rotate_left(nth % n);
    all.truncate(RECORDS_MAX);
}

fn named(text: &str) -> Option<Name<'static>> {
    Name::new(text).ok().map(Name::into_owned)
}

fn record(name: Name<'static>, data: RData<'static>) -> ResourceRecord<'static> {
    ResourceRecord::new(name, CLASS::IN, TTL, data)
}

fn address_of(name: Name<'static>, address: IpAddr) -> ResourceRecord<'static> {
    let data = match address {
        IpAddr::V4(address) => RData::A(address.into()),
        IpAddr::V6(address) => RData::AAAA(address.into()),
    };
    record(name, data)
}

#[cfg(test)]
mod tests {
    use simple_dns::{QCLASS, Question};

    use super::super::names::tests::cluster;
    use super::*;

    fn asked(name: &str, kind: TYPE) -> Vec<u8> {
        let mut packet = Packet::new_query(7);
        let name = Name::new(name).unwrap();
        packet.questions.push(Question::new(name, kind.into(), QCLASS::CLASS(CLASS::IN), false));
        packet.build_bytes_vec().unwrap()
    }

    #[test]
    fn a_long_response_is_truncated_for_udp_only() {
        let names = cluster(100);
        let question = asked("_http._CLUSTER-50._tcp.marathon.mesos", TYPE::SRV);
        let cut = answer(&question, Some(&names), true, 0).unwrap();
        assert!(cut.len() <= 512);
        assert!(Packet::parse(&cut).unwrap().has_flags(PacketFlag::TRUNCATION));
        let whole = answer(&question, Some(&names), false, 0).unwrap();
        let whole = Packet::parse(&whole).unwrap();
        assert_eq!((whole.answers.len(), whole.additional_records.len()), (100, 100));
    }

    #[test]
    fn records_are_rotated() {
        let question = asked("cluster-50.marathon.mesos", TYPE::A);
        let first = |nth| {
            let answer = answer(&question, Some(&cluster(3)), true, nth).unwrap();
            Packet::parse(&answer).unwrap().answers[0].rdata.clone().into_owned()
        };
        assert!(first(0) != first(1));
        assert!(first(1) != first(2));
        assert!(first(0) == first(3));
    }

    #[test]
    fn non_queries_are_refused_or_ignored() {
        assert_eq!(answer(&[0xff; 40], Some(&Names::default()), true, 0), None);
        let mut many = Packet::new_query(7);
        for _ in 0..100 {
            let name = Name::new("a.very.long.name.that.takes.room.marathon.mesos").unwrap();
            many.questions.push(Question::new(name, TYPE::A.into(), QCLASS::CLASS(CLASS::IN), false));
        }
        let refused = answer(&many.build_bytes_vec().unwrap(), Some(&Names::default()), true, 0).unwrap();
        assert_eq!(Packet::parse(&refused).unwrap().rcode(), RCODE::FormatError);
    }
}
