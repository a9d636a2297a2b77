"""The program that runs on log servers to fetch missing lines and archive them."""
