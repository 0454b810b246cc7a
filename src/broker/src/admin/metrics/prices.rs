//! The price sheet, so that dashboards use the same prices as `strandline tier cost`.

use strandline_metadata::config::storage_class;
use strandline_node::Node;
use strandline_tiering::cost::PriceSheet;

use super::page::Page;

/// A malformed price sheet gives no samples; the command reports the error.
pub(super) async fn render(page: &mut Page, node: &Node) {
    let config = node.config();
    let image = node.quorum.image();
    let Ok(Ok(prices)) = tokio::task::spawn_blocking(move || PriceSheet::load(&config)).await
    else {
        return;
    };
    let name = "strandline_remote_request_price_dollars";
    let help = "The price of 1000 requests in the default storage class.";
    let family = page.gauge(name, help);
    family.sample(&[("op", "put")], prices.put_per_1000);
    family.sample(&[("op", "get")], prices.get_per_1000);
    let name = "strandline_remote_storage_price_dollars";
    let help = "The price of a GB-month in the topic's storage class.";
    let family = page.gauge(name, help);
    for topic in image.topics().filter(|topic| image.is_tiered(topic.id)) {
        let class = prices.class(storage_class(image.topic_configs(&topic.name)));
        family.sample(&[("topic", &topic.name)], class.gb_month);
    }
}
