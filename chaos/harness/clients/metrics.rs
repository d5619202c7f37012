//! Scrapes a manager's metrics.

use anyhow::{Context as _, Result, ensure};

use crate::harness::clients::http;

/// The value of a metric without labels at a manager's admin address; `None` when it was never set.
///
/// # Errors
/// The manager does not respond.
pub async fn value(admin: &str, name: &str) -> Result<Option<f64>> {
    Ok(find(&scrape(admin).await?, name))
}

/// The sum over all labels of a metric; 0 when it was never set.
///
/// # Errors
/// The manager does not respond.
pub async fn sum(admin: &str, name: &str) -> Result<f64> {
    Ok(add(&scrape(admin).await?, name))
}

async fn scrape(admin: &str) -> Result<String> {
    let response = http::get(admin, "/metrics").await;
    let (status, text) = response.with_context(|| format!("cannot scrape {admin}"))?;
    ensure!(status == 200, "scraping {admin} returned status {status}");
    Ok(text)
}

fn add(text: &str, name: &str) -> f64 {
    let values = text.lines().filter_map(|line| {
        let rest = line.strip_prefix(name).filter(|rest| rest.starts_with([' ', '{']))?;
        rest.rsplit(' ').next()?.trim().parse::<f64>().ok()
    });
    values.sum()
}

fn find(text: &str, name: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_found_by_its_whole_name() {
        let text = "# TYPE a gauge\na_b 7\na{x=\"1\"} 6\na 5\r\n";
        assert_eq!((find(text, "a"), find(text, "a_b"), find(text, "b")), (Some(5.0), Some(7.0), None));
        assert_eq!((add(text, "a"), add(text, "b")), (11.0, 0.0));
    }
}
