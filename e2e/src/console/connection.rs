//! A page that loses its connection says so, and shows nothing as healthy until the connection is back.

use std::net::Ipv4Addr;
use std::pin::pin;

use anyhow::{Result, ensure};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::CONSOLE;
use crate::browser::Window;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Network {
    Works,
    /// Connections stay open, but nothing arrives. The browser reports no error.
    Hangs,
    Closes,
}

pub(super) async fn check(window: &Window) -> Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let url = format!("http://{}/sync/default/sync", listener.local_addr()?);
    let network = watch::Sender::new(Network::Works);
    tokio::select! {
        failed = relay(listener, &network) => failed,
        done = lose_and_regain(window, &url, &network) => done,
    }
}

async fn lose_and_regain(window: &Window, url: &str, network: &watch::Sender<Network>) -> Result<()> {
    let color_filter = "return getComputedStyle(document.getElementById('live')).filter";
    window.open(url).await?;
    window.shows("#link", "live").await?;

    for fault in [Network::Hangs, Network::Closes] {
        network.send_replace(fault);
        window.shows("#lost", "No connection").await?;
        ensure!(window.run(color_filter).await? == "grayscale(1)", "the page keeps its colors: {fault:?}");
        window.screenshot("connection-lost").await?;

        network.send_replace(Network::Works);
        window.shows("#link", "live").await?;
        window.shows_no_more("#lost", "No connection").await?;
        ensure!(window.run(color_filter).await? == "none", "the page stays gray: {fault:?}");
    }
    Ok(())
}

/// Returns only after an error.
async fn relay(listener: TcpListener, network: &watch::Sender<Network>) -> Result<()> {
    let mut connections = JoinSet::new();
    loop {
        let (browser, _) = listener.accept().await?;
        connections.spawn(forward(browser, network.subscribe()));
    }
}

async fn forward(mut browser: TcpStream, mut network: watch::Receiver<Network>) -> Result<()> {
    let mut console = TcpStream::connect(CONSOLE.trim_start_matches("http://")).await?;
    let mut copying = pin!(copy_bidirectional(&mut browser, &mut console));
    loop {
        let state = *network.borrow_and_update();
        if state == Network::Closes {
            return Ok(());
        }
        tokio::select! {
            _ = &mut copying, if state == Network::Works => return Ok(()),
            changed = network.changed() => changed?,
        }
    }
}
