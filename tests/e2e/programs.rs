//! Programs for tasks to run, so that the tests need none installed. Each is an ignored test of this executable.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::{env, fs, thread};

/// Returns a shell command that serves the files of its working directory over HTTP at `$PORT0`, and logs each request.
pub(crate) fn file_server() -> String {
    let tests = env::current_exe().expect("the path of this executable");
    format!("exec '{}' --ignored --nocapture --exact programs::serve_files", tests.display())
}

#[test]
#[ignore = "not a test: tasks run it"]
fn serve_files() {
    let Ok(port) = env::var("PORT0") else { return };
    let listener = TcpListener::bind(format!("0.0.0.0:{port}")).expect("the port is free");
    for client in listener.incoming().flatten() {
        thread::spawn(move || respond(client));
    }
}

fn respond(mut client: TcpStream) -> std::io::Result<()> {
    let lines = BufReader::new(&client).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let Some(request) = head.first() else { return Ok(()) };
    println!("{request}");
    let name = match request.split(' ').nth(1) {
        Some("/") | None => "index.html",
        Some(path) => path.trim_start_matches('/'),
    };
    // Only the files of the directory itself, because anyone on the network can ask.
    let content = if name.contains('/') { None } else { fs::read_to_string(name).ok() };
    let status = if content.is_some() { "200 OK" } else { "404 Not Found" };
    let body = content.unwrap_or_default();
    write!(client, "HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len())
}
