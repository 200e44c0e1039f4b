"""Servers, clients and Git histories shared by the interoperability tests."""
