//! A STOMP 1.2 client.

use isthmus_stomp::codec::frame::line_ends;
use isthmus_stomp::codec::{Command, Decoder, Frame, Limits, Rules, Version, write_frame};

use super::wire::Wire;
use super::{App, CONTENT_TYPE, Client, Message, Outcome, PREFETCH, Site};
use crate::demo::company::VHOST;

pub(crate) struct Stomp {
    wire: Wire,
    /// Of the message that was received last.
    ack_id: String,
}

/// The frame at the start of `input`, and where it ends.
fn parse(input: &[u8]) -> Outcome<Option<(Frame<'_>, usize)>> {
    let start = line_ends(input);
    let frame =
        Decoder::default().next(&input[start..], Some(Version::V1_2), &Limits::default())?;
    Ok(frame.map(|frame| (frame, start + frame.wire_len)))
}

impl Stomp {
    fn send(&mut self, command: Command, headers: &[(&str, &str)], body: &[u8]) {
        let rules = match command {
            Command::Connect => Rules::Verbatim,
            _ => Rules::of(Version::V1_2),
        };
        write_frame(&mut self.wire.output, command, rules, headers, body);
    }

    /// The body of the next frame with the command `wanted`.
    async fn expect(&mut self, wanted: Command) -> Outcome<Vec<u8>> {
        loop {
            let bytes = self.wire.read(|input| Ok(parse(input)?.map(|(_, end)| end))).await?;
            let Some((frame, _)) = parse(&bytes)? else { continue };
            let header = |name| frame.headers.get(name).unwrap_or_default().into_owned();
            if frame.command == Command::Error {
                let detail = String::from_utf8_lossy(frame.body);
                return Err(format!("{}: {}", header("message"), detail.trim()).into());
            }
            if frame.command == wanted {
                self.ack_id = header("ack");
                return Ok(frame.body.to_vec());
            }
        }
    }
}

impl Client for Stomp {
    async fn connect(site: &Site, app: &App) -> Outcome<Self> {
        let mut this = Stomp { wire: Wire::connect(site, app).await?, ack_id: String::new() };
        let login = [
            ("accept-version", "1.2"),
            ("host", VHOST),
            ("login", app.protocol.user()),
            ("passcode", &site.password),
            ("client-id", &app.name),
        ];
        this.send(Command::Connect, &login, &[]);
        this.expect(Command::Connected).await?;
        if app.is_consumer() {
            let subscription = [
                ("id", &*app.name),
                ("destination", &app.address),
                ("ack", "client-individual"),
                ("prefetch-count", &PREFETCH.to_string()),
            ];
            this.send(Command::Subscribe, &subscription, &[]);
        }
        Ok(this)
    }

    async fn publish(&mut self, destination: &str, message: &Message) -> Outcome {
        let headers = [
            ("destination", destination),
            ("persistent", "true"),
            ("receipt", "sent"),
            ("content-type", CONTENT_TYPE),
            ("type", message.kind),
            (message.header.0, &message.header.1),
        ];
        self.send(Command::Send, &headers, message.body.to_string().as_bytes());
        self.expect(Command::Receipt).await.map(drop)
    }

    async fn receive(&mut self) -> Outcome<Vec<u8>> {
        self.expect(Command::Message).await
    }

    async fn settle(&mut self, is_accepted: bool) -> Outcome {
        let id = std::mem::take(&mut self.ack_id);
        if is_accepted {
            self.send(Command::Ack, &[("id", &id)], &[]);
        } else {
            self.send(Command::Nack, &[("id", &id), ("requeue", "false")], &[]);
        }
        Ok(())
    }

    async fn close(mut self) {
        self.send(Command::Disconnect, &[], &[]);
        self.wire.close().await;
    }
}
