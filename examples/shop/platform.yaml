# The platform to which the shop is deployed. All units come from the app's releases.
platform: market
topics:
  orders: {}                # belongs to the platform, so other apps can read it, too
