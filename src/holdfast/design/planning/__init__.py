"""From what a business needs to a proposal: which servers, at what price, or why Holdfast does not fit."""
