"""Request the log server's metrics."""

import base64

from holdfast.host.collectors import Data, read_text, request_http


def collect(url: str, folder: str) -> Data:
    """Request ``url`` and return the HTTP response.

    The login, USER:PASSWORD, is taken from the first quoted text in curl's configuration file in ``folder``.
    """
    curl_config = read_text(f"{folder}/curl") or ""
    _, _, after_opening_quote = curl_config.partition('"')
    login, _, _ = after_opening_quote.partition('"')
    headers = {"Authorization": f"Basic {base64.b64encode(login.encode()).decode()}"}
    return request_http(url, headers, ca_file=f"{folder}/tls/ca.crt")
