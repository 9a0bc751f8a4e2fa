//! Summarizes an HTML page.

/// Returns the title of an HTML error page, as sent by proxies and frameworks.
pub(super) fn title(text: &str) -> Option<&str> {
    let lower = text.to_ascii_lowercase();
    let start = lower.find("<title")?;
    let start = start + lower[start..].find('>')? + 1;
    let title = text[start..start + lower[start..].find("</title")?].trim();
    (!title.is_empty()).then_some(title)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn html_page_is_summarized_by_its_title() {
        let page = "<html>\r\n<head><title>404 Not Found</title></head>\r\n<body>...";

        assert_eq!(title(page), Some("404 Not Found"));
        assert_eq!(title("<!DOCTYPE html><TITLE lang=\"de\">\n Wartung ä\n</TITLE>"), Some("Wartung ä"));
        for text in ["card declined", "<title></title>", "<title>cut of", "{\"title\": \"x\"}", "<title"] {
            assert_eq!(title(text), None, "{text}");
        }
    }
}
