"""The HTTP headers that every proxy between the edge and an application must treat alike."""

# Some programs recognise these headers only as spelled here. By default proxies lowercase all header names.
HEADER_SPELLINGS = (
    *("Accept", "Accept-Language", "Authorization", "Connection", "Content-Length", "Content-Type", "Cookie", "Host"),
    *("Origin", "Referer", "Sec-Fetch-Dest", "Sec-Fetch-Mode", "Sec-Fetch-Site", "Upgrade", "User-Agent"),
    *("X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-IP", "X-Request-ID"),
    *("Cache-Control", "Content-Disposition", "Location", "Set-Cookie", "WWW-Authenticate"),
)
