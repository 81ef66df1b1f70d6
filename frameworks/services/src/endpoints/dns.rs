//! A name server for the names of apps. It knows no others: resolvers ask it for the domain `mesos` only.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use simple_dns::rdata::{OPT, RData, SOA, SRV};
use simple_dns::{CLASS, Name, OPCODE, Packet, PacketFlag, QTYPE, RCODE, ResourceRecord, TYPE};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{Semaphore, watch};

use super::Names;
use super::names::Found;

/// For how many seconds others may keep an answer. Instances move, and the answers come from memory.
const TTL: u32 = 5;
/// The most records in an answer. The next one begins with others.
const RECORDS_MAX: usize = 1000;
/// The longest answer by UDP, if a client does not say what it takes.
const UDP_MIN: u16 = 512;
/// The same if it does. Longer ones are asked for again by TCP.
const UDP_MAX: u16 = 4096;
/// More connections wait.
const CONNECTIONS_MAX: usize = 64;
/// For a question by TCP, and for its answer.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Answers questions by DNS for the names of apps. While no scheduler works here, it sends clients to their next server.
pub struct NameServer {
    at: SocketAddr,
    names: watch::Sender<Known>,
}

/// The names of the scheduler that works here.
type Known = Option<watch::Receiver<Names>>;

impl NameServer {
    /// Listens at this address, until the result is dropped.
    ///
    /// # Errors
    /// If the port is in use.
    pub fn start(at: SocketAddr) -> io::Result<NameServer> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let udp = std::net::UdpSocket::bind(at)?;
        let at = udp.local_addr()?;
        let tcp = std::net::TcpListener::bind(at)?;
        udp.set_nonblocking(true)?;
        tcp.set_nonblocking(true)?;
        let (names, known) = watch::channel(None);
        std::thread::Builder::new().name("dns".to_owned()).spawn(move || {
            let served = runtime.block_on(async {
                answer_all(UdpSocket::from_std(udp)?, TcpListener::from_std(tcp)?, known).await;
                io::Result::Ok(())
            });
            if let Err(error) = served {
                tracing::error!(%error, "the name server has ended");
            }
        })?;
        Ok(NameServer { at, names })
    }

    /// With the port that was chosen, if none was given.
    pub fn address(&self) -> SocketAddr {
        self.at
    }

    /// Answers with these names from now on.
    pub(in crate::services) fn know(&self, names: Known) {
        self.names.send_replace(names);
    }
}

/// The names now. `None` while no scheduler works here.
fn now(known: &watch::Receiver<Known>) -> Option<Names> {
    known.borrow().as_ref().map(|names| names.borrow().clone())
}

async fn answer_all(udp: UdpSocket, tcp: TcpListener, mut names: watch::Receiver<Known>) {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let mut question = vec![0; usize::from(UDP_MAX)];
    let mut n_answered = 0;
    loop {
        n_answered += 1;
        tokio::select! {
            received = udp.recv_from(&mut question) => {
                // An error is about an earlier answer, which its client did not want any more.
                let Ok((length, from)) = received else { continue };
                let answer = answer(&question[..length], now(&names).as_ref(), true, n_answered);
                if let Some(answer) = answer {
                    // A full buffer loses it, and the client asks again.
                    let _ = udp.try_send_to(&answer, from);
                }
            }
            connection = async {
                let place = places.clone().acquire_owned().await;
                (tcp.accept().await, place)
            } => {
                let (Ok((stream, _)), place) = connection else {
                    // Without a free file it would fail again at once.
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                };
                let names = names.clone();
                tokio::spawn(async move {
                    let _ = tokio::time::timeout(TIMEOUT, converse(stream, &names, n_answered)).await;
                    drop(place);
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

/// Answers the questions of a connection. Each has its length in front.
async fn converse(mut stream: TcpStream, names: &watch::Receiver<Known>, nth: usize) -> io::Result<()> {
    loop {
        let mut question = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut question).await?;
        let answer = answer(&question, now(names).as_ref(), false, nth);
        let Some(answer) = answer else { return Ok(()) };
        stream.write_u16(u16::try_from(answer.len()).unwrap_or(u16::MAX)).await?;
        stream.write_all(&answer).await?;
    }
}

/// The answer to a message. `None` if that is no question. `nth` decides which records come first, so that clients spread.
fn answer(question: &[u8], names: Option<&Names>, is_udp: bool, nth: usize) -> Option<Vec<u8>> {
    let asked = Packet::parse(question).ok()?;
    if asked.has_flags(PacketFlag::RESPONSE) {
        return None;
    }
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
        *answer.opt_mut() = Some(OPT { opt_codes: Vec::new(), udp_packet_size: UDP_MAX, version: 0 });
    }
    if asked.questions.len() == 1 {
        answer.questions = asked.questions;
    }
    fitted(answer, length_max.into())
}

/// Leaves out addresses that were not asked for, and then answers, until the message is short enough.
fn fitted(mut answer: Packet<'_>, length_max: usize) -> Option<Vec<u8>> {
    loop {
        let bytes = answer.build_bytes_vec_compressed().ok()?;
        if bytes.len() <= length_max {
            return Some(bytes);
        }
        if answer.additional_records.is_empty() && answer.answers.is_empty() {
            return None;
        }
        if answer.additional_records.is_empty() {
            // Tells the client to ask by TCP.
            answer.set_flags(PacketFlag::TRUNCATION);
            answer.answers.truncate(answer.answers.len() / 2);
        }
        answer.additional_records.clear();
    }
}

/// `None` if a name is too long.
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
        Some(Found::Addresses(mut addresses)) => {
            rotate(&mut addresses, nth);
            let records = addresses.into_iter().map(|address| address_of(name.clone(), address));
            answer.answers = records.filter(|record| record.match_qtype(kind)).collect();
        }
        Some(Found::Services(mut services)) if matches!(kind, QTYPE::ANY | QTYPE::TYPE(TYPE::SRV)) => {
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
        // Says for how long others may remember that there is nothing.
        let (mname, rname) = (named("ns1.mesos")?, named("root.ns1.mesos")?);
        let soa = SOA { mname, rname, serial: 1, refresh: 60, retry: 60, expire: 86_400, minimum: TTL };
        answer.name_servers.push(record(named("mesos")?, RData::SOA(soa)));
    }
    Some(())
}

/// Begins with another one each time, and leaves out what is too much.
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
    fn a_long_answer_is_cut_for_udp_only() {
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
    fn clients_are_spread() {
        let question = asked("cluster-50.marathon.mesos", TYPE::A);
        let first = |nth| {
            let answer = answer(&question, Some(&cluster(3)), true, nth).unwrap();
            Packet::parse(&answer).unwrap().answers[0].rdata.clone().into_owned()
        };
        assert!(first(0) != first(1) && first(1) != first(2) && first(0) == first(3));
    }

    #[test]
    fn what_is_no_question_is_refused_or_ignored() {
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
