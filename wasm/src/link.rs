//! A connection over either a WebSocket or a MessagePort, behind one interface.
//!
//! Both carry the remoting byte stream in binary messages, with any number of frames per message. A WebSocket has its
//! own open and close events. A MessagePort does not, so the accepting side posts `null` when it is ready, and either
//! side closes the connection by posting a string with the reason.
//!
//! Invariants:
//! - Handlers run from the JavaScript event loop, so no Rust value is borrowed when they start.
//! - No event is delivered after a link has been closed or dropped.

use js_sys::{Array, ArrayBuffer, Function, Reflect, Uint8Array};
use wasm_bindgen::prelude::*;
use web_sys::{BinaryType, MessageEvent, MessagePort, WebSocket};

/// The event that some runtimes fire when the other end of a port has gone away.
const CLOSE: &str = "close";

/// Number of client API calls that are buffered before their requests are sent over a WebSocket.
/// [`Link::send_batch_size`] always returns a multiple of it.
///
/// 32 was fastest in measurements. Send throughput was up to 30% lower with 16, 10% lower with 22, and 7% lower with
/// 64.
pub(crate) const MIN_SEND_BATCH: usize = 32;

/// A socket's backlog counts as a slow upload from this many bytes. Browsers report every send in `bufferedAmount` for
/// a moment, even if the kernel then accepts it for a dead peer.
const MIN_BACKLOG_BYTES: u32 = 16 << 10;

/// An event on a link.
pub(crate) enum LinkEvent {
    /// The link is open.
    Open,
    /// Data was received.
    Bytes(Uint8Array),
    /// The link closed or failed to open, with a human-readable reason. No further events follow.
    Closed(String),
}

/// A WebSocket or MessagePort with event handlers attached.
pub(crate) struct Link {
    transport: Transport,
    /// The message handler and the close handler, which must live as long as the link.
    handlers: [Closure<dyn Fn(JsValue)>; 2],
    /// The socket's `bufferedAmount` at the last call to [`Link::poll_drained`].
    backlog: u32,
}

/// The WebSocket or MessagePort that carries a connection. Clones refer to the same JavaScript object.
#[derive(Clone)]
pub(crate) enum Transport {
    /// A WebSocket. `send_copies` is `true` if its `send` method is known to copy the data before it returns.
    Socket {
        socket: WebSocket,
        send_copies: bool,
    },
    Port(MessagePort),
}

impl Link {
    /// Attaches handlers to a WebSocket or MessagePort. The two are distinguished by their methods, because a
    /// user-supplied WebSocket can be of any class.
    pub(crate) fn attach(raw: JsValue, on: impl Fn(LinkEvent) + Clone + 'static) -> Result<Self, &'static str> {
        if has_method(&raw, "postMessage") {
            Ok(Self::port(raw.unchecked_into(), on))
        } else if has_method(&raw, "send") {
            Ok(Self::socket(raw.unchecked_into(), on))
        } else {
            Err("the connection is neither a WebSocket nor a MessagePort")
        }
    }

    /// Attaches handlers to an accepted port, and notifies the peer that the link is open.
    #[cfg(feature = "broker")]
    pub(crate) fn accept(port: MessagePort, on: impl Fn(LinkEvent) + Clone + 'static) -> Self {
        // Posting to a closed port does not throw.
        let _ = port.post_message(&JsValue::NULL);
        Self::port(port, on)
    }

    fn port(port: MessagePort, on: impl Fn(LinkEvent) + Clone + 'static) -> Self {
        let on_close = on.clone();
        let message = Closure::<dyn Fn(JsValue)>::new(move |event: JsValue| {
            let data = event.unchecked_ref::<MessageEvent>().data();
            match into_bytes(data) {
                Ok(bytes) => on(LinkEvent::Bytes(bytes)),
                Err(data) if data.is_null() => on(LinkEvent::Open),
                Err(data) => on(LinkEvent::Closed(data.as_string().unwrap_or_default())),
            }
        });
        // Only some runtimes fire a `close` event on a MessagePort.
        let closed =
            Closure::<dyn Fn(JsValue)>::new(move |_| on_close(LinkEvent::Closed("the peer has terminated".into())));
        port.set_onmessage(Some(message.as_ref().unchecked_ref()));
        let _ = port.add_event_listener_with_callback(CLOSE, closed.as_ref().unchecked_ref());
        Self { transport: Transport::Port(port), handlers: [message, closed], backlog: 0 }
    }

    fn socket(socket: WebSocket, on: impl Fn(LinkEvent) + Clone + 'static) -> Self {
        let on_close = on.clone();
        let on_open_or_message = Closure::<dyn Fn(JsValue)>::new(move |event: JsValue| {
            let data = event.unchecked_ref::<MessageEvent>().data();
            match into_bytes(data) {
                Ok(bytes) => on(LinkEvent::Bytes(bytes)),
                Err(data) if data.is_undefined() => on(LinkEvent::Open),
                Err(_) => on(LinkEvent::Closed("the server sent a text message instead of binary data".into())),
            }
        });
        // Handle an error event as a close. Outside browsers, the error has more detail than the close event that
        // follows it.
        let closed = Closure::<dyn Fn(JsValue)>::new(move |event: JsValue| {
            on_close(LinkEvent::Closed(
                string_field(&event, "message").or_else(|| string_field(&event, "reason")).unwrap_or_default(),
            ));
        });
        socket.set_binary_type(BinaryType::Arraybuffer);
        socket.set_onopen(Some(on_open_or_message.as_ref().unchecked_ref()));
        socket.set_onmessage(Some(on_open_or_message.as_ref().unchecked_ref()));
        socket.set_onclose(Some(closed.as_ref().unchecked_ref()));
        socket.set_onerror(Some(closed.as_ref().unchecked_ref()));
        Self {
            transport: Transport::Socket { send_copies: send_copies(&socket), socket },
            handlers: [on_open_or_message, closed],
            backlog: 0,
        }
    }

    /// Returns a handle for sending, which can be used without borrowing the link's owner.
    pub(crate) fn transport(&self) -> Transport {
        self.transport.clone()
    }

    /// Returns the number of consecutive client API calls, such as sends, after which their buffered requests are
    /// written to this link. The broker can then process those requests while the application makes more calls.
    ///
    /// The number is higher for a MessagePort, because larger batches let an in-browser broker store more messages per
    /// IndexedDB transaction.
    pub(crate) const fn send_batch_size(&self) -> usize {
        match self.transport {
            Transport::Socket { .. } => MIN_SEND_BATCH,
            Transport::Port(_) => 4 * MIN_SEND_BATCH,
        }
    }

    /// Returns whether a backlog of outgoing bytes has shrunk since the last call. Sockets have no event for this.
    pub(crate) fn poll_drained(&mut self) -> bool {
        let Transport::Socket { socket, .. } = &self.transport else { return false };
        let previous = std::mem::replace(&mut self.backlog, socket.buffered_amount());
        previous >= MIN_BACKLOG_BYTES && self.backlog < previous
    }

    /// Closes the link. Data that was already sent is still delivered.
    pub(crate) fn close(self) {
        drop(self);
    }
}

impl Drop for Link {
    /// Detaches the handlers, whose closures are about to be freed, and closes the transport.
    fn drop(&mut self) {
        match &self.transport {
            Transport::Socket { socket, .. } => {
                socket.set_onopen(None);
                socket.set_onmessage(None);
                socket.set_onclose(None);
                // Keep an error handler: closing a WebSocket while it connects raises an error, which the `ws` package
                // throws if unhandled.
                socket.set_onerror(Some(&noop()));
                let _ = socket.close();
            }
            Transport::Port(port) => {
                let _ = port.post_message(&"closed".into());
                port.set_onmessage(None);
                let _ = port.remove_event_listener_with_callback(CLOSE, self.handlers[1].as_ref().unchecked_ref());
                port.close();
            }
        }
    }
}

impl Transport {
    /// Sends bytes. Errors are ignored, because a failed link reports a close event.
    pub(crate) fn send(&self, bytes: &[u8]) {
        // `bytes` is a view of wasm memory that will be reused, so copy it unless the socket's `send` does.
        let copy = || Uint8Array::from(bytes).buffer();
        let _ = match self {
            Self::Socket { socket, send_copies: true } => socket.send_with_u8_array(bytes),
            Self::Socket { socket, send_copies: false } => socket.send_with_array_buffer(&copy()),
            Self::Port(port) => {
                let buffer = copy();
                port.post_message_with_transferable(&buffer, &Array::of1(&buffer))
            }
        };
    }
}

/// Returns the bytes of a binary message, or any other data as the error. Avoids `instanceof`, because test runners
/// such as Vitest with jsdom take the global buffer classes from another realm.
fn into_bytes(data: JsValue) -> Result<Uint8Array, JsValue> {
    // The npm package's Node connections pass a Uint8Array instead of an ArrayBuffer, to avoid a copy.
    if ArrayBuffer::is_view(&data) {
        return Ok(data.unchecked_into());
    }
    if !data.is_object() {
        return Err(data);
    }
    // An object that is not a buffer, such as a Blob, converts to an empty array.
    let bytes = Uint8Array::new(&data);
    let is_buffer = bytes.length() > 0 || Reflect::get(&data, &"byteLength".into()).is_ok_and(|n| !n.is_undefined());
    if is_buffer { Ok(bytes) } else { Err(data) }
}

/// Returns whether the socket's `send` method copies its argument before returning. The WebSocket standard requires
/// this of browsers, and the npm package's Node implementation declares it with `sendCopies`. Other libraries and
/// wrappers may keep a reference to the data.
fn send_copies(socket: &WebSocket) -> bool {
    if Reflect::get(socket, &"sendCopies".into()).is_ok_and(|flag| flag.is_truthy()) {
        return true;
    }
    let Ok(send) = Reflect::get(socket, &"send".into()) else { return false };
    let source = send.unchecked_ref::<Function>().to_string();
    // Check that `send` is the browser's built-in function. Its source text must include the name, because bound
    // functions and proxies also print as `[native code]`, but without a name.
    source.starts_with("function send()", 0) && source.includes("[native code]", 0)
}

/// Returns a no-op JavaScript function that outlives all Rust closures.
fn noop() -> Function {
    Reflect::get(&js_sys::global(), &"Boolean".into()).unwrap_or_default().unchecked_into()
}

fn string_field(event: &JsValue, field: &str) -> Option<String> {
    Reflect::get(event, &field.into()).ok()?.as_string().filter(|text| !text.is_empty())
}

fn has_method(object: &JsValue, method: &str) -> bool {
    Reflect::get(object, &method.into()).is_ok_and(|value| value.is_function())
}
