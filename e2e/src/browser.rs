//! Controls a headless Chromium through chromedriver.

use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use fantoccini::elements::Element;
use fantoccini::wd::{Capabilities, WindowHandle};
use fantoccini::{Client, ClientBuilder, Locator};
use hyper_util::client::legacy::connect::HttpConnector;
use serde_json::{Value, json};
use tokio::process::Child;

use crate::machine::packages;
use crate::paths::Paths;
use crate::wait::until;

const START_DEADLINE: Duration = Duration::from_mins(2);
/// Maximum time until a page shows a change.
pub const SHOW_DEADLINE: Duration = Duration::from_mins(1);

pub const DESKTOP: (u32, u32) = (1280, 900);
pub const PHONE: (u32, u32) = (375, 812);

pub struct Browser {
    _driver: Child,
    url: String,
    screenshots: PathBuf,
}

impl Browser {
    /// Starts a browser for the work, and stops it afterwards, even if the work fails.
    pub async fn during<T>(paths: &Paths, work: impl AsyncFnOnce(&Self) -> Result<T>) -> Result<T> {
        let browser = Self::start(paths).await?;
        let done = work(&browser).await;
        let end =
            quartet_client::http().build()?.get(format!("{}/shutdown", browser.url)).timeout(START_DEADLINE);
        end.send().await.context("stop the browser")?;
        done
    }

    async fn start(paths: &Paths) -> Result<Self> {
        packages::install(paths, packages::BROWSER).await?;
        let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.port();
        let driver = tokio::process::Command::new("chromedriver")
            .arg(format!("--port={port}"))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .context("start chromedriver")?;
        let screenshots = paths.output().join("screenshots");
        std::fs::create_dir_all(&screenshots)?;
        Ok(Self { _driver: driver, url: format!("http://127.0.0.1:{port}"), screenshots })
    }

    /// Opens a window with its own cookies.
    pub async fn window(&self) -> Result<Window> {
        let mut args = vec![
            "--headless=new",
            "--disable-gpu",
            "--disable-quic",
            "--no-first-run",
            "--disable-background-networking",
            "--disable-component-update",
            "--disable-sync",
            "--hide-scrollbars",
        ];
        // Chromium refuses to start as root otherwise.
        if rustix::process::geteuid().is_root() {
            args.push("--no-sandbox");
        }
        let mut wanted = Capabilities::new();
        wanted.insert("goog:chromeOptions".into(), json!({"args": args}));
        wanted.insert("unhandledPromptBehavior".into(), json!("ignore"));
        let client = until("a window", START_DEADLINE, async || {
            let mut builder = ClientBuilder::new(HttpConnector::new());
            builder.capabilities(wanted.clone());
            builder.connect(&self.url).await.context("open a window")
        })
        .await?;
        Ok(Window { client, driver_url: self.url.clone(), screenshots: self.screenshots.clone() })
    }
}

pub struct Window {
    client: Client,
    driver_url: String,
    screenshots: PathBuf,
}

impl Window {
    pub async fn open(&self, url: &str) -> Result<()> {
        self.client.goto(url).await.with_context(|| format!("open {url}"))
    }

    /// Continues in a new tab, which has the same cookies. Returns the tab that was in use.
    pub async fn open_tab(&self, url: &str) -> Result<WindowHandle> {
        let before = self.client.window().await?;
        let tab = self.client.new_window(true).await?;
        self.client.switch_to_window(tab.handle).await?;
        self.open(url).await?;
        Ok(before)
    }

    /// Closes the tab that is in use, and continues in another.
    pub async fn return_to(&self, tab: WindowHandle) -> Result<()> {
        self.client.close_window().await?;
        Ok(self.client.switch_to_window(tab).await?)
    }

    pub async fn cookie(&self, name: &str) -> Result<String> {
        Ok(self.client.get_named_cookie(name).await?.value().to_owned())
    }

    /// Drags a file or folder onto the element.
    pub async fn drop_path(&self, css: &str, path: &Path) -> Result<()> {
        let center = format!(
            "const target = document.querySelector({});
             target.scrollIntoView({{block: 'center'}});
             const {{x, y, width, height}} = target.getBoundingClientRect();
             return [x + width / 2, y + height / 2]",
            json!(css)
        );
        let center = self.run(&center).await?;

        // WebDriver itself cannot drag files.
        let session = self.client.session_id().await?.context("the window is closed")?;
        let url = format!("{}/session/{session}/goog/cdp/execute", self.driver_url);
        for step in ["dragEnter", "dragOver", "drop"] {
            let data = json!({"items": [], "files": [path], "dragOperationsMask": 1});
            let event = json!({"type": step, "x": center[0], "y": center[1], "data": data});
            let command = json!({"cmd": "Input.dispatchDragEvent", "params": event});
            quartet_client::http().build()?.post(&url).json(&command).send().await?.error_for_status()?;
        }
        Ok(())
    }

    /// Waits for it, because a click can return before the next page has loaded.
    pub async fn find(&self, css: &str) -> Result<Element> {
        until(css, SHOW_DEADLINE, async || Ok(self.client.find(Locator::Css(css)).await?)).await
    }

    /// Replaces the field's text.
    pub async fn fill(&self, css: &str, text: &str) -> Result<()> {
        let field = self.find(css).await?;
        field.clear().await?;
        field.send_keys(text).await.with_context(|| format!("type into {css}"))
    }

    /// Types a path into a file field.
    pub async fn choose_file(&self, css: &str, file: &Path) -> Result<()> {
        let file = file.to_str().context("the path is not UTF-8")?;
        self.find(css).await?.send_keys(file).await.with_context(|| format!("choose a file in {css}"))
    }

    /// Clicks like a user: fails if something covers the element.
    pub async fn click(&self, css: &str) -> Result<()> {
        // chromedriver considers elements visible even if the page's sticky header covers them.
        let quoted = json!(css);
        self.run(&format!("document.querySelector({quoted})?.scrollIntoView({{block: 'center'}})")).await?;
        self.find(css).await?.click().await.with_context(|| format!("click {css}"))
    }

    pub async fn confirm(&self) -> Result<()> {
        until("a confirmation dialog", SHOW_DEADLINE, async || Ok(self.client.accept_alert().await?)).await
    }

    /// Answers a confirmation dialog with no, and returns its question.
    pub async fn decline(&self) -> Result<String> {
        let question =
            until("a confirmation dialog", SHOW_DEADLINE, async || Ok(self.client.get_alert_text().await?))
                .await?;
        self.client.dismiss_alert().await?;
        Ok(question)
    }

    pub async fn text(&self, css: &str) -> Result<String> {
        Ok(self.find(css).await?.text().await?)
    }

    pub async fn shows(&self, css: &str, wanted: &str) -> Result<()> {
        self.text_is(css, &format!("{wanted:?}"), |text| text.contains(wanted)).await
    }

    pub async fn shows_no_more(&self, css: &str, unwanted: &str) -> Result<()> {
        self.text_is(css, &format!("no {unwanted:?}"), |text| !text.contains(unwanted)).await
    }

    async fn text_is(&self, css: &str, what: &str, wanted: impl Fn(&str) -> bool) -> Result<()> {
        until(&format!("{what} in {css}"), SHOW_DEADLINE, async || {
            let text = self.text(css).await?;
            ensure!(wanted(&text), "the text is {text:?}");
            Ok(())
        })
        .await
    }

    pub async fn run(&self, script: &str) -> Result<Value> {
        self.client.execute(script, Vec::new()).await.with_context(|| format!("run {script}"))
    }

    /// Takes screenshots of the whole page at desktop and phone width. Fails if the page is wider than the screen,
    /// or if a button is beside it.
    pub async fn screenshot(&self, name: &str) -> Result<()> {
        for (device, (width, height)) in [("desktop", DESKTOP), ("phone", PHONE)] {
            self.client.set_window_size(width, height).await?;
            let wide = self.run("return document.documentElement.scrollWidth").await?;
            ensure!(wide == json!(width), "{name} is {wide} pixels wide on a {device}'s screen of {width}");
            let beside = "return [...document.querySelectorAll('button')]\
                          .filter((it) => it.getBoundingClientRect().right > innerWidth).map((it) => it.textContent)";
            let beside = self.run(beside).await?;
            ensure!(beside == json!([]), "{name} has buttons beside a {device}'s screen: {beside}");
            let whole = self.run("return document.documentElement.scrollHeight").await?.as_u64().unwrap_or(0);
            let whole = u32::try_from(whole).unwrap_or(height).clamp(height, 4000);
            self.client.set_window_size(width, whole + 150).await?;
            let picture = self.client.screenshot().await?;
            std::fs::write(self.screenshots.join(format!("{name}-{device}.png")), picture)?;
        }
        self.client.set_window_size(DESKTOP.0, DESKTOP.1).await?;
        // A click would miss while the layout still changes.
        until("the width of a desktop", SHOW_DEADLINE, async || {
            let width = self.run("return innerWidth").await?;
            ensure!(width == json!(DESKTOP.0), "the window is {width} pixels wide");
            Ok(())
        })
        .await
    }
}
