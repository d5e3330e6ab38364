//! Sends a transactional message, which consumers receive only if a database update succeeds.
//!
//! Start a server with `skylark up`, then run `cargo run --example transaction`.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, PoisonError};

use skylark_client::{Client, ClientError, OutgoingMessage};

#[tokio::main]
async fn main() -> Result<(), ClientError> {
    // This set stands in for a database.
    let orders = Arc::new(Mutex::new(HashSet::new()));

    let client = Client::connect("127.0.0.1:9876").await?;
    let producer = client.producer("shop")?;
    // The client calls this callback when the broker checks a transaction that was neither committed nor rolled back,
    // for example because the application crashed. With several processes, return `None` for a recent message, whose
    // transaction may still be running in another process.
    let saved_orders = Arc::clone(&orders);
    producer.on_check(move |message| {
        Some(saved_orders.lock().unwrap_or_else(PoisonError::into_inner).contains(message.text()?))
    });

    let transaction = producer.begin(OutgoingMessage::new("orders", "order 7")).await?;
    orders.lock().unwrap_or_else(PoisonError::into_inner).insert("order 7".to_owned());
    let sent = transaction.commit().await?;
    println!("saved order 7 and committed its message to {}", sent.queue);
    client.close().await;
    Ok(())
}
