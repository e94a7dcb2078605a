"""Many tokens and tenants make an allocation hardly more expensive than a token file does."""

import pytest

from benchmarks.features.tenants import OF_FILE, OF_FILE_IN_POOL, OF_TENANT, measure


@pytest.mark.long
def test_an_allocation_of_a_tenant_takes_at_most_a_fifth_more_instructions():
    found = measure()

    assert found[OF_TENANT] <= 1.2 * min(found[OF_FILE], found[OF_FILE_IN_POOL])
