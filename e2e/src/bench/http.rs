//! A minimal HTTP/1.1 client, which leaves more CPU time to the measured servers on the same machine. The clients of
//! NATS and Redis use its lines and bytes.

use std::net::SocketAddr;

use anyhow::{Context, Result, bail};
use quartet_security::{ReadHalf, Security, WriteHalf};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

const BODY_MAX: usize = 16 << 20;

#[derive(Debug)]
pub(super) struct Connection {
    stream: BufReader<ReadHalf>,
    out: WriteHalf,
    /// The lines that every request has.
    headers: String,
    host: SocketAddr,
}

impl Connection {
    pub(super) async fn open(host: SocketAddr) -> Result<Self> {
        Self::secured(host, &Security::default()).await
    }

    /// Connects, with TLS if `security` has certificates.
    pub(super) async fn secured(host: SocketAddr, security: &Security) -> Result<Self> {
        let stream = TcpStream::connect(host).await.with_context(|| format!("connect to {host}"))?;
        stream.set_nodelay(true)?;
        let (stream, out) = security.connect(stream).await?.split();
        Ok(Self { stream: BufReader::new(stream), out, headers: format!("host: {host}\r\n"), host })
    }

    pub(super) fn with_token(mut self, token: &str) -> Self {
        self.headers.extend(["authorization: Bearer ", token, "\r\n"]);
        self
    }

    /// Posts JSON. Returns the status and body of the response.
    pub(super) async fn post(&mut self, path: &str, body: &str) -> Result<(u16, Vec<u8>)> {
        self.post_with(path, "", body).await
    }

    /// `headers`: further lines, each with its line end.
    pub(super) async fn post_with(
        &mut self,
        path: &str,
        headers: &str,
        body: &str,
    ) -> Result<(u16, Vec<u8>)> {
        let content = format!(
            "{headers}content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        self.ask("POST", path, &content).await
    }

    pub(super) async fn get(&mut self, path: &str) -> Result<(u16, Vec<u8>)> {
        self.ask("GET", path, "\r\n").await
    }

    pub(super) async fn delete(&mut self, path: &str) -> Result<(u16, Vec<u8>)> {
        self.ask("DELETE", path, "\r\n").await
    }

    /// `rest` contains the headers of the body, an empty line, and the body.
    async fn ask(&mut self, method: &str, path: &str, rest: &str) -> Result<(u16, Vec<u8>)> {
        let request = format!("{method} {path} HTTP/1.1\r\n{}{rest}", self.headers);
        self.send(&[request.as_bytes()]).await
    }

    /// Sends a whole request.
    pub(super) async fn send(&mut self, pieces: &[&[u8]]) -> Result<(u16, Vec<u8>)> {
        self.write(pieces).await?;
        let status = self.line().await?;
        let status: u16 =
            status.split(' ').nth(1).and_then(|code| code.parse().ok()).context("not a status line")?;
        let (mut length, mut chunked) = (0_usize, false);
        loop {
            let line = self.line().await?.to_ascii_lowercase();
            match line.split_once(':') {
                None if line.is_empty() => break,
                Some(("content-length", value)) => length = value.trim().parse()?,
                Some(("transfer-encoding", value)) => chunked = value.trim() == "chunked",
                _ => {}
            }
        }
        let body = if chunked { self.chunks().await? } else { self.read(length).await? };
        Ok((status, body))
    }

    async fn chunks(&mut self) -> Result<Vec<u8>> {
        let mut body = Vec::new();
        loop {
            let size = self.line().await?;
            let chunk = self.read(usize::from_str_radix(&size, 16)?).await?;
            self.line().await?;
            if chunk.is_empty() {
                return Ok(body);
            }
            body.extend(chunk);
        }
    }

    pub(super) async fn write(&mut self, pieces: &[&[u8]]) -> Result<()> {
        for piece in pieces {
            self.out.write_all(piece).await?;
        }
        Ok(self.out.flush().await?)
    }

    pub(super) async fn read(&mut self, length: usize) -> Result<Vec<u8>> {
        if length > BODY_MAX {
            bail!("the response is too long: {length} bytes");
        }
        let mut body = vec![0; length];
        self.stream.read_exact(&mut body).await?;
        Ok(body)
    }

    pub(super) async fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        if self.stream.read_line(&mut line).await? == 0 {
            bail!("{} closed the connection", self.host);
        }
        line.truncate(line.trim_end().len());
        Ok(line)
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    async fn answered(answer: &'static [u8]) -> Result<(u16, Vec<u8>)> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let mut connection = Connection::open(listener.local_addr()?).await?;
        let (mut server, _) = listener.accept().await?;
        server.write_all(answer).await?;
        connection.post("/", "{}").await
    }

    #[tokio::test]
    async fn bodies_may_be_chunked() {
        let whole = b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nbody";
        assert_eq!(answered(whole).await.unwrap(), (200, b"body".to_vec()));
        let chunked = b"HTTP/1.1 409 C\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nbo\r\n2\r\ndy\r\n0\r\n\r\n";
        assert_eq!(answered(chunked).await.unwrap(), (409, b"body".to_vec()));
        assert!(answered(b"nonsense\r\n\r\n").await.is_err());
    }
}
