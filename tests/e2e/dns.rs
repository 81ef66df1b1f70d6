//! A DNS client.

use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, Question, RCODE, TYPE};

const QUERY_ID: u16 = 7;

/// Queries the server on this loopback port. Returns a line for each answer, `IP` or `IP:PORT`, or else the error:
/// `NXDOMAIN`, `REFUSED` or `no response`.
pub(crate) fn resolved(port: u16, name: &str, kind: TYPE) -> String {
    let mut query = Packet::new_query(QUERY_ID);
    query.questions.push(Question::new(
        Name::new(name).expect("a valid name"),
        kind.into(),
        CLASS::IN.into(),
        false,
    ));
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    socket.connect(("127.0.0.1", port)).expect("a route");
    socket.set_read_timeout(Some(Duration::from_secs(5))).expect("a valid timeout");
    socket.send(&query.build_bytes_vec().expect("a valid query")).expect("the query is sent");
    let mut datagram = [0; 4096];
    let Ok(length) = socket.recv(&mut datagram) else { return "no response".to_owned() };

    let response = Packet::parse(&datagram[..length]).expect("a valid response");
    assert_eq!(response.id(), QUERY_ID);
    match response.rcode() {
        RCODE::NoError => {}
        RCODE::NameError => return "NXDOMAIN".to_owned(),
        RCODE::Refused => return "REFUSED".to_owned(),
        other => return format!("{other:?}"),
    }
    let lines: Vec<String> =
        response.answers.iter().map(|answer| address(&answer.rdata, &response)).collect();
    lines.join("\n")
}

fn address(data: &RData<'_>, response: &Packet<'_>) -> String {
    match data {
        RData::A(record) => Ipv4Addr::from(record.address).to_string(),
        RData::SRV(record) => {
            let host = response.additional_records.iter().find(|host| host.name == record.target);
            let host = host.expect("the response has the address of an SRV record's target");
            format!("{}:{}", address(&host.rdata, response), record.port)
        }
        other => panic!("an unexpected record: {other:?}"),
    }
}
