//! An open-loop HTTP load generator: `open_loop ADDRESS REQUEST-FILE CONNECTIONS RATE SECONDS`.
//!
//! Requests follow a fixed schedule, and latency counts from the scheduled time. A stall therefore shows in every
//! request that it delays, whereas wrk would just send fewer ("coordinated omission"). Prints JSON.

use std::{
    env,
    error::Error,
    fs,
    io::{self, BufRead, BufReader, Read, Write},
    net::TcpStream,
    thread,
    time::{Duration, Instant},
};

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [address, request, connections, rate, seconds] = &arguments[..] else {
        return Err("usage: open_loop ADDRESS REQUEST-FILE CONNECTIONS RATE SECONDS".into());
    };
    let request = &fs::read(request)?;
    let connections: usize = connections.parse()?;
    let rate: f64 = rate.parse()?;
    let total = (rate * seconds.parse::<f64>()?) as usize;
    let start = Instant::now() + Duration::from_millis(500);
    let results: Vec<io::Result<Vec<Duration>>> = thread::scope(|scope| {
        let spawn = |first: usize| {
            let due = move |number: usize| start + Duration::from_secs_f64(number as f64 / rate);
            scope.spawn(move || send_all(address, request, (first..total).step_by(connections).map(due)))
        };
        let senders: Vec<_> = (0..connections).map(spawn).collect();
        senders.into_iter().map(|sender| sender.join().expect("senders do not panic")).collect()
    });
    let achieved = total as f64 / start.elapsed().as_secs_f64();
    let mut latencies = results.into_iter().collect::<io::Result<Vec<_>>>()?.concat();
    latencies.sort_unstable();
    let ms = |quantile: f64| latencies[((total - 1) as f64 * quantile) as usize].as_secs_f64() * 1e3;
    println!(r#"{{"rate": {achieved}, "p50": {}, "p99": {}, "max": {}}}"#, ms(0.5), ms(0.99), ms(1.0));
    Ok(())
}

/// Sends the request on one connection at each scheduled time, and returns the latencies.
fn send_all(
    address: &str,
    request: &[u8],
    schedule: impl Iterator<Item = Instant>,
) -> io::Result<Vec<Duration>> {
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    let mut reader = BufReader::new(&stream);
    let mut latencies = Vec::new();
    for due in schedule {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        (&stream).write_all(request)?;
        read_response(&mut reader)?;
        latencies.push(due.elapsed());
    }
    Ok(latencies)
}

/// Reads a response, which must have status 200 and a `content-length`.
fn read_response(reader: &mut impl BufRead) -> io::Result<()> {
    let mut line = String::new();
    reader.read_line(&mut line)?;
    if !line.starts_with("HTTP/1.1 200") {
        return Err(io::Error::other(format!("a request failed: {line}")));
    }
    let mut length = None;
    while !line.trim_end().is_empty() {
        line.clear();
        reader.read_line(&mut line)?;
        length = length.or(line.strip_prefix("content-length:").and_then(|value| value.trim().parse().ok()));
    }
    let length = length.ok_or_else(|| io::Error::other("a response has no content-length"))?;
    io::copy(&mut reader.take(length), &mut io::sink()).map(drop)
}
