"""The pages for earnings, payouts and governance. Their templates are in node/web/pages."""
