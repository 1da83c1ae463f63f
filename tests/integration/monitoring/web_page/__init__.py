"""The parts of page.py. Each test receives the browser, and starts the agents that it needs."""
