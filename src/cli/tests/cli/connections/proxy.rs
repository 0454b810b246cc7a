//! The parts of a proxy that forwards Kafka's requests to one broker, one request at a time.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

/// Serves each connection to the returned address on a thread of its own.
pub fn listen(serve: impl Fn(TcpStream) -> io::Result<()> + Clone + Send + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for client in listener.incoming() {
            let serve = serve.clone();
            std::thread::spawn(move || serve(client?));
        }
    });
    address
}

pub fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut size = [0; 4];
    stream.read_exact(&mut size)?;
    let mut frame = vec![0; u32::from_be_bytes(size) as usize];
    stream.read_exact(&mut frame)?;
    Ok(frame)
}

pub fn write_frame(stream: &mut TcpStream, parts: &[&[u8]]) -> io::Result<()> {
    let frame = parts.concat();
    let size = u32::try_from(frame.len()).unwrap().to_be_bytes();
    stream.write_all(&[&size, &frame[..]].concat())
}

/// The proxy's connection to the broker, for one client.
pub struct Upstream {
    broker: TcpStream,
    advertised: Vec<u8>,
    own: Vec<u8>,
}

impl Upstream {
    pub fn connect(broker: SocketAddr, client: &TcpStream) -> io::Result<Self> {
        let node = |port: u16| [&b"127.0.0.1\0\0"[..], &port.to_be_bytes()].concat();
        Ok(Self {
            broker: TcpStream::connect(broker)?,
            advertised: node(broker.port()),
            own: node(client.local_addr()?.port()),
        })
    }

    /// The response names the proxy instead of the broker, so that no client bypasses the proxy.
    pub fn call(&mut self, request: &[u8]) -> io::Result<Vec<u8>> {
        write_frame(&mut self.broker, &[request])?;
        let mut response = read_frame(&mut self.broker)?;
        while let Some(at) = response
            .windows(self.own.len())
            .position(|bytes| bytes == self.advertised)
        {
            response[at..at + self.own.len()].copy_from_slice(&self.own);
        }
        Ok(response)
    }
}
