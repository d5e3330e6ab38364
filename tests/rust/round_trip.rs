//! A program outside the workspace that sends a message and prints it as a consumer receives it. It names the types in
//! the client's signatures without a dependency on `skylark-core`. The `rust_client::outside` test builds and runs it.

use skylark_client::{Client, ClientError, Credentials, LogPos, OutgoingMessage, StartFrom, Unix, config};

#[tokio::main]
async fn main() -> Result<(), ClientError> {
    let mut settings = config(&std::env::var("NAMESRV_ADDR").expect("NAMESRV_ADDR is set"));
    settings.credentials = Some(Credentials::new("user", "password"));
    let client = Client::connect_with(settings).await?;
    client.producer("outside")?.send(OutgoingMessage::new("greetings", "hello").deliver_at(Unix(1))).await?;
    let mut consumer = client.consumer("outside", "greetings").from(StartFrom::First).start()?;
    let message = consumer.next().await.expect("the consumer is open");
    let _: LogPos = message.position;
    println!("{}", message.text().expect("the body is text"));
    message.ack();
    client.close().await;
    Ok(())
}
