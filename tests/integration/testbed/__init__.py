"""What the suites of several folders share: agents, clusters, and the machines and servers around them."""
