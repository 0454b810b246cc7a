//! The price sheet, so that dashboards use the same prices as `strandline tier cost`.

use strandline_metadata::config::storage_class;
use strandline_node::Node;
use strandline_tiering::cost::PriceSheet;

use super::page::Page;

const REQUESTS: &str = "strandline_remote_request_price_dollars";
const STORAGE: &str = "strandline_remote_storage_price_dollars";

/// A malformed price sheet gives no samples; the command reports the error.
pub(super) async fn render(page: &mut Page, node: &Node) {
    let (config, image) = (node.config(), node.quorum.image());
    let Ok(Ok(prices)) = tokio::task::spawn_blocking(move || PriceSheet::of_broker(&config)).await
    else {
        return;
    };
    page.family(
        REQUESTS,
        "gauge",
        "The price of 1000 requests in the default storage class.",
    );
    page.sample(REQUESTS, &[("op", "put")], prices.put_per_1000);
    page.sample(REQUESTS, &[("op", "get")], prices.get_per_1000);
    page.family(
        STORAGE,
        "gauge",
        "The price of a GB-month in the topic's storage class.",
    );
    for topic in image.topics().filter(|topic| image.is_tiered(topic.id)) {
        page.sample(
            STORAGE,
            &[("topic", &topic.name)],
            prices
                .class(storage_class(image.topic_configs(&topic.name)))
                .gb_month,
        );
    }
}
