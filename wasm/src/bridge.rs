//! The bridge for JavaScript hosts. The TypeScript declarations are in `wasm/npm/src/wasm/bridge.d.ts`.

use skylark_bridge::{Bridge, BridgeConfig, BridgeEvent, ConfigError, Endpoint, Mapping, Side};
use skylark_core::wire::sign::Credentials;
use wasm_bindgen::prelude::*;

use crate::convert::{ErrorInfo, error_message};
use crate::driver::{self, DriverHandle, WasmMachine};

#[wasm_bindgen]
extern "C" {
    /// See `BridgeSettings` in `bridge.d.ts`.
    pub type BridgeSettings;
    #[wasm_bindgen(method, getter)]
    fn name(this: &BridgeSettings) -> String;
    #[wasm_bindgen(method, getter)]
    fn local(this: &BridgeSettings) -> String;
    #[wasm_bindgen(method, getter)]
    fn remote(this: &BridgeSettings) -> Vec<String>;
    #[wasm_bindgen(method, getter, js_name = remoteLabel)]
    fn remote_label(this: &BridgeSettings) -> String;
    #[wasm_bindgen(method, getter)]
    fn outbound(this: &BridgeSettings) -> String;
    #[wasm_bindgen(method, getter)]
    fn inbound(this: &BridgeSettings) -> String;
    #[wasm_bindgen(method, getter, js_name = accessKey)]
    fn access_key(this: &BridgeSettings) -> Option<String>;
    #[wasm_bindgen(method, getter, js_name = secretKey)]
    fn secret_key(this: &BridgeSettings) -> Option<String>;
    #[wasm_bindgen(method, getter, js_name = usesToken)]
    fn uses_token(this: &BridgeSettings) -> bool;
    #[wasm_bindgen(method, getter, js_name = windowBytes)]
    fn window_bytes(this: &BridgeSettings) -> Option<usize>;
    #[wasm_bindgen(method, getter, js_name = keepaliveInterval)]
    fn keepalive_ms(this: &BridgeSettings) -> Option<u32>;
    #[wasm_bindgen(method, getter)]
    fn seed(this: &BridgeSettings) -> u64;

    /// See `BridgeCallbacks` in `bridge.d.ts`.
    pub type BridgeCallbacks;
    #[wasm_bindgen(method, catch, js_name = dial)]
    fn open(this: &BridgeCallbacks, address: &str, is_local: bool) -> Result<JsValue, JsValue>;
    #[wasm_bindgen(method, js_name = tokenNeeded)]
    fn token_needed(this: &BridgeCallbacks);
    #[wasm_bindgen(method, js_name = statusChanged)]
    fn status_changed(this: &BridgeCallbacks);
    #[wasm_bindgen(method)]
    fn warn(this: &BridgeCallbacks, message: &str);
}

/// Runs the bridge's state machine and manages its connections.
#[wasm_bindgen]
pub struct BridgeDriver {
    driver: DriverHandle<Bridge, BridgeCallbacks>,
}

#[wasm_bindgen]
impl BridgeDriver {
    /// Creates a bridge. It does not connect or run a callback before the first call of [`BridgeDriver::wake`].
    #[wasm_bindgen(constructor)]
    pub fn new(settings: &BridgeSettings, callbacks: BridgeCallbacks) -> Result<Self, JsValue> {
        let bridge = read_config(settings).and_then(|config| Bridge::new(config, settings.seed(), driver::now()));
        let bridge = bridge.map_err(|ConfigError(message)| ErrorInfo::usage(&message))?;
        Ok(Self { driver: DriverHandle::new(bridge, callbacks) })
    }

    /// Retries failed connections now.
    pub fn wake(&self) {
        self.driver.with_machine(&mut |bridge, now| bridge.wake(now));
    }

    /// Responds to the `tokenNeeded` callback. `text` is a token, or the reason that there is none.
    #[wasm_bindgen(js_name = provideToken)]
    pub fn provide_token(&self, text: &str, is_token: bool) {
        let token = if is_token { Ok(text) } else { Err(text) };
        self.driver.with_machine(&mut |bridge, now| bridge.provide_token(now, Side::Remote, token));
    }

    /// Returns the status as JSON.
    pub fn status(&self) -> String {
        let mut json = Vec::new();
        self.driver.with_machine(&mut |bridge, now| json = bridge.status(now).encode());
        String::from_utf8(json).unwrap_or_default()
    }

    /// Closes all connections and cancels the timer.
    pub fn close(&self) {
        self.driver.close_all();
    }
}

fn read_config(settings: &BridgeSettings) -> Result<BridgeConfig, ConfigError> {
    let credentials =
        settings.access_key().zip(settings.secret_key()).map(|(key, secret)| Credentials::new(key, secret));
    let remote = Endpoint { credentials, uses_token: settings.uses_token(), ..Endpoint::new(settings.remote()) };
    let defaults = BridgeConfig::new(settings.name(), Endpoint::new(vec![settings.local()]), remote);
    Ok(BridgeConfig {
        remote_label: settings.remote_label(),
        outbound: Mapping::parse_list(&settings.outbound())?,
        inbound: Mapping::parse_list(&settings.inbound())?,
        window_bytes: settings.window_bytes().unwrap_or(defaults.window_bytes),
        keepalive_ms: settings.keepalive_ms().map_or(defaults.keepalive_ms, u64::from),
        ..defaults
    })
}

impl WasmMachine for Bridge {}

impl driver::Host<BridgeEvent> for BridgeCallbacks {
    fn dial(&self, address: &str) -> Result<JsValue, String> {
        let (side, address) = Side::split(address).ok_or("the address names neither cluster")?;
        self.open(address, side == Side::Local).map_err(|error| error_message(&error))
    }

    fn deliver(&self, events: Vec<BridgeEvent>) {
        for event in events {
            match event {
                BridgeEvent::TokenNeeded(_) => self.token_needed(),
                BridgeEvent::StatusChanged => self.status_changed(),
                BridgeEvent::Closed => {}
                incident => self.warn(&incident.to_string()),
            }
        }
    }
}
